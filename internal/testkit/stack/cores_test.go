package stack

import "testing"

func TestAWaitingTestBorrowsACoreOnlyFromIdleHolders(t *testing.T) {
	t.Parallel()
	const parallel = 2
	free, taken := func() bool { return true }, func() bool { return false }
	r := reservations{holders: map[string]bool{}}

	r.join("TestA")
	r.join("TestB")
	if r.take("TestA", parallel, taken) {
		t.Fatal("got a core although other processes have all of them")
	}
	if !r.take("TestA", parallel, free) || r.join("TestA/subtest") {
		t.Fatal("a free core must go to the test, and cover its subtests")
	}
	if r.take("TestB", parallel, taken) {
		t.Fatal("borrowed the core of a test that may be running")
	}

	r.join("TestC") // it could start only because TestA waits for its parallel subtests
	if !r.take("TestB", parallel, taken) {
		t.Fatal("all tests wait, so the subtests of TestA never start")
	}
	if r.take("TestC", parallel, taken) {
		t.Fatal("two tests borrowed the core")
	}

	r.release("TestA")
	if !r.join("TestA/subtest") {
		t.Fatal("a released core still covers subtests")
	}
}
