package check

import "fmt"

// Rule is one promise.
type Rule uint8

// The rules, by the codes that reports use. test/reliability/rules.md explains each.
const (
	O1  Rule = iota // no gaps
	O2              // one value per offset
	O3              // times do not go back
	O4              // order of commits
	O5              // nothing is read that was not pushed
	O6              // the high watermark covers what was acknowledged, and does not go back
	D1              // nothing acknowledged is lost
	D2              // a failure is a failure
	D3              // unknown at most once
	D4              // buffered is durable
	X1              // exact deduplication
	X2              // a duplicate names its original
	X3              // no false duplicates
	X4              // never across tenants or partitions
	L1              // one lease at a time
	L2              // fencing
	A1              // an ack is final
	A2              // nothing is skipped
	A3              // at least once
	A4              // mixed acks and the retry budget
	A5              // autoAck at most once
	A6              // delivery attempts are counted
	LIN             // cursor and lease of a partition and group are linearizable
	T1              // transactions are atomic
	T2              // one committed output per input
	T3              // transactions are strictly serializable (K2, over logs and cursors)
	Q7              // dead letters
	R1              // retention removes nothing too early
	R2              // retention removes whole prefixes
	R3              // eviction does not disturb consumers
	B1              // behaviour in an outage
	B2              // a spool keeps the order of a producer
	V1              // liveness
	V2              // with the mesh, a waiting pop is woken at once
	C1              // rates are exact
	C2              // and used
	C3              // Retry-After is true
	C4              // slots of waiting polls
	C5              // counts of queues and partitions
	C6              // retained bytes, and the allowance of a month
	C7              // order of refusals
	I1              // isolation
	I2              // noisy neighbours
	Y1              // revocation
	Y2              // without the control database
	P1              // a pop never fails for its broker
	P2              // a broker that fails is found out
	F1              // nothing is left open
	EXT             // no process ended on its own
	LOG             // no panic, data race or unexplained error in a log
	SQL             // the database agrees with itself
	K1              // registers
	K2              // multi-key batches
	K3              // claims
	K4              // counters
	K5              // key versions
	K6              // key expiry
	T4              // T2 for counters in transactions
	S9              // streams
	M1              // timers fire once
	M2              // cancels are final
	M3              // no timer is early
	M4              // no timer is lost
	M5              // no timer is late
	U1              // a lost cell or a rolling restart fails no other request
	U2              // and strands no lease
	J1              // no job of an unordered queue is lost
	J2              // no job has two live leases
	J3              // no job returns after a successful ack
	P3              // errors during a fault are well formed
	ruleCount
)

// promises is what each rule says, for the report.
var promises = [ruleCount]struct{ name, text string }{
	O1:  {"O1", "offsets of a partition have no gaps"},
	O2:  {"O2", "an offset has one value for every reader, for ever"},
	O3:  {"O3", "creation times never go back along a partition"},
	O4:  {"O4", "a push that came back before another was sent has the lower offset"},
	O5:  {"O5", "nothing is read that nobody pushed"},
	O6:  {"O6", "a high watermark covers every push acknowledged before it was read, and never goes back"},
	D1:  {"D1", "every message answered queued is there exactly once"},
	D2:  {"D2", "what failed never appears"},
	D3:  {"D3", "what is unknown appears at most once"},
	D4:  {"D4", "every message answered buffered is there exactly once"},
	X1:  {"X1", "two messages of one transaction id are at least a window apart"},
	X2:  {"X2", "an answer duplicate names a stored message of the same id, and stores nothing"},
	X3:  {"X3", "no answer duplicate without an original inside the window"},
	X4:  {"X4", "no message in another partition, queue or tenant than its own"},
	L1:  {"L1", "one lease per partition and group at a time"},
	L2:  {"L2", "nothing succeeds under a lease that was superseded"},
	A1:  {"A1", "what is acknowledged is not delivered again"},
	A2:  {"A2", "a delivery begins right behind what may have been acknowledged, without holes"},
	A3:  {"A3", "every message is delivered to every group"},
	A4:  {"A4", "of mixed acks the lowest signal counts, only failures are charged, each to its message, and delays are kept"},
	A5:  {"A5", "autoAck delivers at most once"},
	A6:  {"A6", "each delivery of a message counts one attempt more"},
	LIN: {"LIN", "deliveries and acks of one partition and group have one order that explains them"},
	T1:  {"T1", "a transaction is visible as a whole or not at all"},
	T2:  {"T2", "an input has at most one committed output, a rolled back one none"},
	T3:  {"T3", "transactions are strictly serializable"},
	Q7:  {"Q7", "every message ends completed or dead, never both, never neither"},
	R1:  {"R1", "nothing is deleted before its time or before every group has it"},
	R2:  {"R2", "deletions are whole prefixes"},
	R3:  {"R3", "consumers go on without an error when messages are evicted"},
	B1:  {"B1", "without the database pushes are buffered or refused, and nothing else succeeds"},
	B2:  {"B2", "each producer keeps its order through one spool, and everywhere with spool=false"},
	V1:  {"V1", "every client is served again soon after a fault"},
	V2:  {"V2", "with the mesh, a waiting pop is woken by another broker within 50 ms (median), and without the change feed"},
	C1:  {"C1", "over the fleet, no window admits more than burst + rate x time, and what is said of faults"},
	C2:  {"C2", "who asks for twice its rate gets it: 99 %, or 95 % with leased tokens"},
	C3:  {"C3", "a lone client that waits as told is let in, and one that comes early is not"},
	C4:  {"C4", "slots are those of the polls that wait: no more than the plan has, and none is lost"},
	C5:  {"C5", "queues and partitions never pass their caps, and can reach them"},
	C6:  {"C6", "retained bytes and messages of a month pass their cap by one request per gateway at most, and only pushes are refused for them"},
	C7:  {"C7", "of several reasons to refuse, the first in the order is told"},
	I1:  {"I1", "no tenant is shown a text of another"},
	I2:  {"I2", "a neighbour that offers fifty times its plan leaves p99 within twice or 50 ms"},
	Y1:  {"Y1", "what is revoked opens nothing a second later, on any gateway, for ever"},
	Y2:  {"Y2", "without the control database, what is known is served, by a gateway that starts then as well"},
	P1:  {"P1", "no pop ends in a 5xx for its broker"},
	P2:  {"P2", "2.5 s after a broker has failed, pushes go elsewhere, and half of a pool is always asked"},
	P3:  {"P3", "a fault of a broker or database causes no 4xx or broken connection, and every 5xx states its outcome"},
	U1:  {"U1", "no request fails or waits because another cell is lost, or because of a rolling restart"},
	U2:  {"U2", "no message waits for a lease that no consumer holds"},
	F1:  {"F1", "after a storm of clients a process holds no more goroutines and files than before"},
	EXT: {"EXT", "no process ended that nobody stopped"},
	LOG: {"LOG", "no panic, data race or unexplained error in the logs"},
	SQL: {"SQL", "the tables agree with themselves"},
	K1:  {"K1", "operations on one key are linearizable"},
	K2:  {"K2", "multi-key batches are strictly serializable"},
	K3:  {"K3", "putIfAbsent has one winner, which every later read sees"},
	K4:  {"K4", "a counter is the sum of its increments and stays within its min and max"},
	K5:  {"K5", "a key's version only rises, also across deletion and expiry"},
	K6:  {"K6", "a key is readable until its TTL ends, and absent afterwards"},
	T4:  {"T4", "a counter incremented in transactions equals their stored outputs"},
	S9:  {"S9", "each stream input has one sink record, and the state is the fold of those records"},
	M1:  {"M1", "a schedule fires at most once"},
	M2:  {"M2", "a timer that was cancelled, replaced or never committed does not fire"},
	M3:  {"M3", "no timer fires before its delay has passed"},
	M4:  {"M4", "a timer stays pending until it fires, is cancelled or is replaced"},
	M5:  {"M5", "a timer fires within a second of its due time, or by a fault's recovery deadline"},
	J1:  {"J1", "every job of an unordered queue returns until an ack completes it"},
	J2:  {"J2", "no job has two live leases in a group"},
	J3:  {"J3", "no job returns after a successful ack"},
}

// String returns the name of the rule.
func (r Rule) String() string {
	if r >= ruleCount {
		return fmt.Sprintf("Rule(%d)", uint8(r))
	}
	return promises[r].name
}

// timedRules have a deadline or a rate to reach, so a slow machine can break them.
var timedRules = []Rule{V1, V2, M5, C1, C2, C3, C4, C5, C6, I2, Y1, Y2, P2, U1, U2, F1}

// mustSee are the rules that a workload must have tested on something, else the run proves nothing about it.
var mustSee = map[string][]Rule{
	"W1":  {O1, O2, O3, O4, O5, O6, D1},
	"W2":  {O1, D1, L1, A1, A2, A3, A6},
	"W5":  {T1, T2, T3, L1, A2},
	"W6":  {X1, X2, D1},
	"W7":  {Q7, A4},
	"W8":  {R1, R2, A1},
	"W11": {V1, D1},
	"W12": {J1, J2, J3, D1},
	"W13": {B1, D4, B2},
	"W3":  {K1, K5, K6},
	"W3b": {K4},
	"W3c": {K3},
	"W4":  {K2},
	"W5b": {T1, T2, T4, M4},
	"W9":  {S9, T1},
	"W10": {M1, M2, M3, M4, M5},
	"G1":  {C1, C2, C3},
	"G2":  {C4, F1},
	"G3":  {C5, C6},
	"G4":  {C7},
	"G5":  {I1},
	"G6":  {I2},

	"G6-turns": {I2},
	"W11b":     {V2},

	"G8":  {Y1},
	"G11": {P1, P2, D1},
	"G12": {U1, D1},
	"G13": {U1, U2, D1, A3},
}
