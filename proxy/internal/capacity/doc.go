// Package capacity shares one gateway's resources among clusters, whatever their plans allow: memory for request bodies
// ([Budget]), requests in flight at a cell ([Cluster.EnterSlot]) and CPU time for scanning bodies ([Tracker.BodyTurns]).
// A [Tracker] records what each cluster uses. See docs/design/fairness.md.
package capacity
