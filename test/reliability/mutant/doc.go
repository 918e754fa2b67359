// Package mutant checks that tests and reliability rules catch bugs. It compiles the product with one deliberate bug at a
// time, and runs the test and the reliability run that must then fail. The edits go into a build overlay, so the source tree
// stays unchanged and the build cache is reused.
//
// An edit that no longer applies is an error. So are a test that fails without the edit and a pattern that matches no test.
package mutant
