package mutant

import (
	"slices"
	"strings"
)

// Mutant is one way to break a promise, and who must notice.
type Mutant struct {
	Name  string
	Edits []Edit
	Kill  Kill
}

// Edit replaces text of a file, which must be there exactly once.
type Edit struct{ File, Old, New string }

// Kill names the checks that must fail with a mutant: a test, a reliability run, or both. A mutant with edits needs a test of
// the default group. That test must run the edited code in its own process, because programs that it builds lack the edits.
type Kill struct {
	Package, Test string // ./broker and a pattern of go test -run

	Run  []string // arguments of rel run
	Rule string   // that must fail in the run
}

func test(pkg, pattern string) Kill { return Kill{Package: pkg, Test: pattern} }

func (k Kill) andTest(pkg, pattern string) Kill {
	k.Package, k.Test = pkg, pattern
	return k
}

func edit(file, old, changed string) []Edit { return []Edit{{file, old, changed}} }

// gates are the arguments of a short run of a workload behind three gateways that share one Redis, unless more says
// otherwise.
func gates(workload, nemeses string, more ...string) []string {
	return append([]string{
		"-workloads", workload, "-nemeses", nemeses, "-brokers", "1", "-gateways", "3", "-quota", "exact", "-quiet", "3s", "-load", "15s",
	}, more...)
}

// pooled are the arguments of a short run of a pool of three brokers.
func pooled(nemesis string) []string {
	return []string{"-workloads", "G11", "-nemeses", nemesis, "-brokers", "3", "-gateways", "2", "-quiet", "3s"}
}

// Routines of the database.
const (
	push       = "migrations/broker/routines/push.sql"
	claimReady = "migrations/broker/routines/ready.sql"
	claim      = "migrations/broker/routines/claim.sql"
	ack        = "migrations/broker/routines/ack.sql"
	retention  = "migrations/broker/routines/retention.sql"
)

// All are the mutants.
var All = append([]Mutant{
	{
		"pushes do not wait for the disk of PostgreSQL",
		edit("internal/pg/defaults.go", "'off', 'on'", "'off', 'off'"),
		Kill{Run: []string{
			"-workloads", "W1", "-nemeses", "N8:immediate", "-brokers", "1",
			"-postgres", "synchronous_commit=off", "-postgres", "wal_writer_delay=10s",
		}, Rule: "D1"}.
				andTest("./internal/pg", "TestDatabaseDefaultsAreOverridden"),
	},
	{
		"creation times follow a clock that jumps back",
		edit(push, "last_created_at = greatest(", "last_created_at = coalesce("),
		Kill{Run: []string{"-workloads", "W1", "-nemeses", "N27:behind", "-brokers", "1"}, Rule: "O3"}.
			andTest("./broker/store", "TestStampsNeverFall"),
	},
	{
		"PostgreSQL does not sync its writes",
		nil,
		Kill{Run: []string{"-workloads", "W1", "-nemeses", "N28", "-brokers", "1", "-postgres", "fsync=off"}, Rule: "D1"},
	},
	{
		"the standby is asynchronous, and everybody believes that it is not",
		nil,
		Kill{Run: []string{
			"-workloads", "W1", "-nemeses", "N10", "-brokers", "1", "-standby", "sync", "-postgres", "synchronous_standby_names=",
		}, Rule: "D1"},
	},
	{
		"a commit that its standby did not confirm is a success",
		edit("internal/pg/session.go", "return errors.Join(ErrUnconfirmed, err)", "return err"),
		test("./internal/pg", "TestACommitThatTheStandbyDidNotConfirmIsUnknown"),
	},
	{
		"a lost answer means that nothing was done",
		edit("internal/pg/pg.go", `case s == "", s == "57P01"`, `case s == "57P01"`),
		test("./internal/pg", "TestOutcomes"),
	},
	{
		"a primary that was replaced is written to",
		[]Edit{ // checked when a session connects, and again before it joins the pool
			{"internal/pg/fence.go", "case id.timeline < newest:", "case false:"},
			{"internal/pg/fence.go", "s.id.timeline < newest {\n\t\treturn f.timelines", "false {\n\t\treturn f.timelines"},
		},
		test("./internal/pg", "TestFailoverStartsAnIncarnationAndFencesTheOldPrimary"),
	},
	{
		"what was learned of one incarnation of the database is believed in the next", // four checks prevent that
		[]Edit{
			{"broker/feed.go", "	b.committer.ForgetAll()\n	b.segments.Clear()\n	b.leases.Clear()\n	b.names.Clear()\n", ""},
			{"broker/store/push.go", "segs[i].Known == 0 || segs[i].Known == incarnation", "true"},
			{"broker/store/push.go", "segs[order[i]].Verified.in(incarnation)", "segs[order[i]].Verified.Offset"},
			{"broker/groupcommit/flush.go", "case v.LastOffset < e.verified || v.Incarnation != e.incarnation:", "case v.LastOffset < e.verified:"},
		},
		test("./broker", "TestCachesAreIgnoredAfterFailover"),
	},
	{
		"ids are looked for before the partition is locked",
		[]Edit{
			{push, "        FOR NO KEY UPDATE OF p SKIP LOCKED\n    ) l;\n    v_now", "    ) l;\n    v_now"},
			{push, "    IF p_wait THEN", "    IF false THEN"},
		},
		test("./broker/store", "TestRacingSessionsStoreEveryIDOnce"),
	},
	{
		"the memory of one broker decides alone what is a duplicate",
		edit(push, "p_windows[i.ordinal] > 0 AND p.last_offset > p_verified[i.ordinal] AS unvouched", "false AS unvouched"),
		test("./broker/store", "TestDuplicateReportsTheLowestOriginal|TestRacingSessionsStoreEveryIDOnce"),
	},
	{
		"messages are stamped with the clock as it is",
		edit(push, "            last_created_at = greatest(v_now, p.last_created_at, v_starts[i.ordinal]),", "            last_created_at = v_now,"),
		test("./broker/store", "TestStampsNeverFall"),
	},
	{
		"offsets leave a gap between two pushes",
		edit(push, "SET last_offset     = p.last_offset + i.count,", "SET last_offset     = p.last_offset + i.count + 1,"),
		test("./broker/store", "TestPushAllocatesOffsetsFromZero"),
	},
	{
		"two pops may claim one partition",
		[]Edit{
			{claim, "           AND k.committed = c.committed AND (k.lease_expires_at IS NULL OR k.lease_expires_at <= v_now)\n", ""},
			{claim, "           FOR NO KEY UPDATE OF k SKIP LOCKED\n", ""},
		},
		test("./broker/store", "TestConcurrentClaimsNeverOverlap"),
	},
	{
		"a lease that has ended may still acknowledge",
		[]Edit{
			{claimReady, "k.worker_id = p_lease[g.n] AND k.lease_expires_at > clock_timestamp()", "true"},
			{ack, "WHEN g.named AND (k.live AND k.worker_id = g.lease) IS NOT TRUE THEN queen.outcome_stale_lease()", ""},
		},
		test("./broker/store", "TestAnEndedLeaseCannotAcknowledge"),
	},
	{
		"of mixed acks the highest signal counts",
		edit(ack, "min(i.at * 4 + 3 - i.status) FILTER", "max(i.at * 4 + 3 - i.status) FILTER"),
		test("./broker/store", "TestAckDecisionTable"),
	},
	{
		"a dead letter is not filed",
		edit(ack, "         WHERE d.verdict = queen.outcome_decided() AND d.act = queen.act_dead_letter()\n", "         WHERE false\n"),
		test("./broker/store", "TestDeadLetterReason"),
	},
	{
		"retention of what is completed asks the fastest group",
		edit(retention, "SELECT min(r.committed)", "SELECT max(r.committed)"),
		test("./broker/janitor", "TestRetentionRules"),
	},
	{
		"the spool answers before its file is on disk",
		edit("broker/spool/file.go", `	if err := o.f.Sync(); err != nil {
		return fmt.Errorf("spool: %w", err)
	}
	o.synced`, "	o.synced"),
		Kill{Run: []string{"-workloads", "W13", "-nemeses", "N16"}, Rule: "D4"}.
			andTest("./broker/spool", "TestAppendFailsIfItsFileCannotBeSynced"),
	},
	{
		"the spool does not check what it reads",
		edit("broker/spool/file.go", "if binary.LittleEndian.Uint32(b[8:]) != k.check(n, data) {", "if false {"),
		test("./broker/spool", "TestDamageIsNoticedWhereverItIs"),
	},
	{
		"the spool lets go of messages before the database has them",
		[]Edit{
			{"broker/internal/spooling/drain.go", "	failure := p.store()\n", "	_ = batch.Settle()\n	failure := p.store()\n"},
		},
		test("./broker", "TestAKillInTheDrainStoresNothingTwice|TestPushesOfAnOutageAreStoredInOrderAfterIt|TestAnUnknownOutcomeIsNeitherLostNorStoredTwice"),
	},
	{
		"the drain gives messages new transaction ids",
		edit("broker/internal/spooling/batch.go", "Frame{TransactionID: r.rec.TransactionID,", `Frame{TransactionID: r.rec.TransactionID + "'",`),
		test("./broker", "TestPushesOfAnOutageAreStoredInOrderAfterIt"),
	},
	{
		"a push overtakes what waits in the spool",
		edit("broker/push_spool.go", "case p.b.spool.Messages() == 0:", "case true:"),
		test("./broker", "TestPushDoesNotOvertakeSpooledMessages"),
	},
	{
		"answers of a push stand at the wrong items",
		edit("broker/push_results.go", "		v := &g.out[at.frame]", "		v := &g.out[len(g.out)-1-at.frame]"),
		Kill{Run: []string{"-workloads", "W1", "-nemeses", "none", "-load", "10s", "-brokers", "1"}, Rule: "O4"}.
			andTest("./broker", "TestPushResultsFollowTheOrderOfItsItems"),
	},
	{
		"a lost claim that acknowledges by itself ends in 204",
		edit("broker/pop_claim.go", " && !a.mayHaveConsumed", ""),
		test("./broker", "TestLostAutoAckClaimReportsUnknownOutcome"),
	},
	{
		"an ack that lost its answer has failed",
		edit("broker/store/ack.go", "b.abandon(round, err)", "b.abandon(round, nil)"),
		test("./broker", "TestLostAckResponseReportsUnknownOutcome"),
	},
	{
		"queues are remembered without their tenant",
		edit("broker/internal/cache/names.go", "k := queueKey{tenant, name}", "k := queueKey{name: name}"),
		test("./broker", "TestTenantsWithTheSameNamesAreIsolated"),
	},
	{
		"a request may have trailers",
		edit("broker/routes.go", "if len(h.Peek(fasthttp.HeaderTrailer)) > 0 || len(h.PeekTrailerKeys()) > 0 {", "if false {"),
		test("./broker", "TestAmbiguousRequestsAreRefused"),
	},
	{
		"the mesh believes every certificate",
		edit("broker/mesh/keys.go", "return a.believe(s.PeerCertificates[0])", "return nil"),
		test("./broker/mesh", "TestAStrangerIsRefusedByBothSidesAndCounted|TestCertificateFilesTrustTheirAuthorityOnly"),
	},
	{
		"a place under a cap is not given back",
		edit("quota/internal/limit/registry.go", "func (r *Registry) Release(holds []NameReservation) {\n	for _, h := range holds {", "func (r *Registry) Release(holds []NameReservation) {\n	for _, h := range holds[:0] {"),
		test("./quota", "TestNames|TestRefundReturnsEverything|TestARefusalLeavesEverythingAsItWas"),
	},
	{
		"every gateway of a fleet decides by itself",
		nil, // a setting does it
		Kill{Run: gates("G1", "none", "-quota", "local"), Rule: "C1"},
	},
	{
		"a tenth of the rate is kept back",
		edit("quota/internal/decide/bucket.lua", "  return b.per_second\nend", "  return floor(b.per_second * 0.9)\nend"),
		Kill{Run: gates("G1", "none"), Rule: "C2"}.
			andTest("./quota", "TestTheScriptCountsAsTheBucketDoes"),
	},
	{
		"Retry-After is rounded down",
		edit("wire/catalogue.go", "return max(1, int(math.Ceil(e.RetryAfter.Seconds())))", "return max(1, int(math.Floor(e.RetryAfter.Seconds())))"),
		Kill{Run: gates("G1", "none"), Rule: "C3"}.
			andTest("./wire", "TestRetryAfterIsRoundedUpAndAtLeastOne"),
	},
	{
		"the gateway's estimate of retained bytes refuses nothing",
		[]Edit{
			{"quota/internal/limit/storage.go", "return s.Blocked || s.Total(parts) >= cap }", "return s.Blocked }"},
			{"quota/internal/decide/quotas.lua", "q.blocked or rest <= 0 or rest + floor(quota.limit / 10) < quota.amount", "q.blocked"},
		},
		Kill{Run: gates("G3", "none"), Rule: "C6"}.
			andTest("./quota", "TestBytesInFlightCountForTheFleet"),
	},
	{
		"the size of a payload is judged before the plan's counts",
		edit("quota/order.go", "	for i := from; i < to; i++ {\n",
			"	for i := from; i < to; i++ {\n		i := i\n		switch i {\n		case limitQueues:\n			i = limitPayload\n"+
				"		case limitPartitions, limitBody, limitPayload:\n			i--\n		}\n"),
		Kill{Run: gates("G4", "none"), Rule: "C7"}.
			andTest("./quota", "TestFirstRefusalInOrderWins"),
	},
	{
		"partitions are cached without their tenant, so pushes reach a neighbour",
		[]Edit{
			{"broker/internal/cache/names.go", "queueKey{p.Tenant, p.Queue}", "queueKey{name: p.Queue}"},
			{
				"broker/internal/cache/names.go",
				"Target(tenant uuid.UUID, queue, name string) (store.Partition, bool) {",
				"Target(tenant uuid.UUID, queue, name string) (store.Partition, bool) {\n	tenant = uuid.Nil",
			},
		},
		Kill{Run: gates("G5", "none"), Rule: "I1"}.
			andTest("./broker", "TestTenantsWithTheSameNamesAreIsolated"),
	},
	{
		"a hang-up is noticed at the end of its poll",
		edit("proxy/internal/upstream/call.go", "		call.hangUpLocked()\n	}\n	call.notifyLocked()", "	}\n	call.notifyLocked()"),
		Kill{Run: gates("G2", "none", "-load", "24s"), Rule: "C4"}.
			andTest("./proxy", "TestAClientThatHangsUpGivesItsPollUp"),
	},
	{
		"a poll whose client hung up keeps its slot",
		edit("proxy/poll.go", "		g.endCanceled(ctx, c, p.Err())\n", "		ex.admission = nil\n		g.endCanceled(ctx, c, p.Err())\n"),
		Kill{Run: gates("G2", "none", "-load", "24s"), Rule: "C4"}.
			andTest("./proxy", "TestAClientThatHangsUpGivesItsPollUp"),
	},
	{
		"some more polls wait than a plan has slots",
		edit("quota/internal/decide/slots.lua", "q.reserved_by_others = now, 0", "q.reserved_by_others = now, -5"),
		Kill{Run: gates("G2", "none", "-load", "24s"), Rule: "C4"}.
			andTest("./quota", "TestSlotsAreSharedByTheFleet"),
	},
	{
		"a broker lets a poll wait whose client is gone",
		edit("broker/pop_wait.go", "	client.Notify(p)\n", ""),
		Kill{Run: gates("G2", "none", "-load", "24s"), Rule: "C4"}.
			andTest("./broker", "TestDisconnectedClientReceivesNothing"),
	},
	{
		"a poll whose client hung up is forgotten with all that it holds",
		edit("proxy/internal/longpoll/poll.go", "			p.Cancel(ErrClientGone)\n		} else {", "			return\n		} else {"),
		Kill{Run: gates("G2", "none", "-load", "24s"), Rule: "F1"}.
			andTest("./proxy", "TestADetachedPollEndsWhenItsClientDisconnects"),
	},
	{
		"a push that a broker refused keeps its places",
		edit("proxy/forward_settle.go",
			"	case status >= 500 && hadNoEffect(resp):\n		g.refund(ex)\n",
			"	case status >= 500 && hadNoEffect(resp):\n		ex.admission = nil\n"),
		test("./proxy", "TestFailedPushReservesNoName"),
	},
	{
		"a deleted queue keeps its place",
		[]Edit{
			{"proxy/forward_settle.go", "		g.limiter.QueueDeleted(ex.cluster, ex.params[0])\n", ""},
			{"quota/load.go", "	return !early && lim.ensureNames(ctx, c, true) == nil", "	return early && lim.ensureNames(ctx, c, true) == nil"},
		},
		Kill{Run: gates("G3", "none", "-load", "20s"), Rule: "C5"}.
			andTest("./proxy", "TestDeliveriesAndDeletionsReachTheLedger"),
	},
	{
		"neither gateways nor brokers count queues and partitions",
		[]Edit{
			{"quota/limit_counts.go", "	if change.NewQueues > 0 && total > maximum {", "	if change.NewQueues > 0 && total < 0 {"},
			{"quota/limit_counts.go", "	if int64(change.GrowsTo) > maximum {", "	if maximum < 0 {"},
			{"quota/internal/decide/names.lua", "apply_mode(names.queue_mode,", "apply_mode(SKIP,"},
			{"quota/internal/decide/names.lua", "apply_mode(names.partition_mode,", "apply_mode(SKIP,"},
			{"broker/internal/authn/authn.go", "caps := store.Caps{MaxQueues: c.MaxQueues, MaxPartitions: c.MaxPartitions, Grants: c.Grants}", "caps := store.Caps{Grants: c.Grants}"},
		},
		Kill{Run: gates("G3", "none"), Rule: "C5"}.
			andTest("./quota", "TestEveryLimitRefusesAlone"),
	},
	{
		"every gateway of a fleet counts the month by itself",
		nil, // a setting does it
		Kill{Run: gates("G3", "none", "-quota", "local"), Rule: "C6"},
	},
	{
		"of a full gateway the first comes first",
		edit("internal/fair/semaphore.go", "	c.queue.Push(owner, v)", "	var all K\n	c.queue.Push(all, v)"),
		Kill{Run: []string{
			"-workloads", "G6-turns", "-nemeses", "none", "-brokers", "1", "-gateways", "2", "-quota", "exact", "-load", "10s", "-far", "20ms",
			"-setting", "QUEENGATE_GATEWAY_MAX_IN_FLIGHT=8",
		}, Rule: "I2"}.
				andTest("./internal/fair", "TestSemaphoreServesOwnersRoundRobin"),
	},
	{
		"a lost notification is not made up for",
		edit("plans/cache.go", "			case <-b.wakeC:\n			case <-tick.C:\n", "			case <-b.wakeC:\n"),
		// The second credentials are made before, and revoked meanwhile; the third ones would tell of it.
		Kill{Run: gates("G8", "N23:mute", "-quiet", "7300ms"), Rule: "Y1"}.
			andTest("./plans", "TestLostNotificationsAreRepaired"),
	},
	{
		"a gateway keeps nothing for a start without its control database",
		edit("plans/cache.go", "func WithFile(f File) Option { return func(b *Cache) { b.file = newFileWriter(b.log, f) } }",
			"func WithFile(File) Option { return func(*Cache) {} }"),
		Kill{Run: gates("G8", "N23:reboot"), Rule: "EXT"}.
			andTest("./plans", "TestCacheStartsFromItsFileDuringAnOutage"),
	},
	{
		"a revoked session is believed",
		edit("plans/snapshot.go", "	_, revoked := s.revoked[jti]\n	return revoked", "	_, revoked := s.revoked[jti]\n	return revoked && jti == \"\""),
		Kill{Run: gates("G8", "none"), Rule: "Y1"}.
			andTest("./plans", "TestNewSnapshotByHand"),
	},
	{
		"what is under way at a broker that hangs is left there",
		edit("proxy/internal/upstream/broker.go", "		b.conns.abortBusy()\n		b.streams.abortBusy()", "		_ = b.conns.abortBusy"),
		// A single fault may be too short for P2.
		Kill{Run: append(pooled("N4:deaf-back"), "-once=false", "-load", "50s"), Rule: "P2"}.
			andTest("./proxy", "TestRequestsAtAHungBrokerAreAborted/^read$"),
	},
	{
		"a pop hands on what its broker says",
		edit("proxy/forward_degrade.go", "serverError := resp.Status() >= 500 &&", "serverError := resp.Status() >= 999 &&"),
		Kill{Run: []string{
			"-workloads", "G11", "-nemeses", "N4:errors", "-brokers", "3", "-gateways", "2", "-quiet", "3s", "-once=false", "-load", "50s",
		}, Rule: "P1"}.
				andTest("./proxy", "TestAPopNeverEndsInA5xxForItsCell"),
	},
	{
		"a broker that does not answer stays in its pool",
		[]Edit{
			{"proxy/internal/upstream/broker.go", "	unhealthyThreshold = 2\n", "	unhealthyThreshold = 1 << 30\n"},
			{"proxy/internal/upstream/broker.go", "	ejectionThreshold = 3\n", "	ejectionThreshold = 1 << 30\n"},
		},
		// Some of the repeated faults are long enough for P2.
		Kill{Run: append(pooled("N4:deaf-back"), "-once=false", "-load", "50s"), Rule: "P2"}.
			andTest("./proxy/internal/upstream", "TestABrokerThatDiesOrHangsIsOutWithinTwoAndAHalfSeconds"),
	},
	{
		"a push goes to another broker when its answer was lost",
		edit("proxy/call.go", "	case !read:\n", "	case !read && progress == upstream.Partial:\n"),
		Kill{Run: pooled("N4:lost"), Rule: "D2"}.
			andTest("./proxy", "TestWhichRequestsAreRetried/^push"),
	},
	{
		"a pool takes out all of its brokers",
		edit("proxy/internal/upstream/pool.go", "	return 2*others >= len(all)", "	return others < len(all)"),
		Kill{Run: pooled("N4:lost"), Rule: "P2"}.
			andTest("./proxy/internal/upstream", "TestEjectionNeverGoesBelowHalfOfThePool"),
	},
	{
		"one lost cell makes gateways unready",
		edit("proxy/health.go", "if len(lost) < len(cells) ||", "if len(lost) == 0 ||"),
		Kill{Run: []string{"-workloads", "G12", "-nemeses", "N24:kill-9", "-brokers", "1", "-gateways", "2"}, Rule: "U1"}.
			andTest("./proxy", "TestAGatewayIsReadyWhileAnyCellIsServed"),
	},
	{
		"a stopping gateway keeps its clients' connections",
		edit("proxy/gateway.go", "	g.stopping.Store(true)\n", ""),
		Kill{Run: []string{"-workloads", "G13", "-nemeses", "N25:gateways", "-brokers", "2", "-gateways", "2"}, Rule: "U1"}.
			andTest("./proxy", "TestAStoppingGatewayTellsClientsToReconnect"),
	},
}, slices.Concat(stateMutants, retryMutants, moveMutants, jobMutants, shortcutMutants)...)

func (k Kill) String() string {
	var checks []string
	if k.Package != "" {
		checks = append(checks, k.Package+" "+k.Test)
	}
	if k.Rule != "" {
		checks = append(checks, k.Rule+" in rel run "+strings.Join(k.Run, " "))
	}
	return strings.Join(checks, " and ")
}
