package meter

import "testing"

func TestDegradedGatewaysAreListed(t *testing.T) {
	t.Parallel()
	w := setup(t)
	announce := func(gateway, redis string) []Peer {
		t.Helper()
		others, err := w.Announce(t.Context(), gateway, redis)
		if err != nil {
			t.Fatal(err)
		}
		return others
	}
	exec := func(sql string) {
		t.Helper()
		if _, err := w.pool.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	wantDegraded := func(when string, want bool) {
		t.Helper()
		others := announce("observer", "7")
		if len(others) != 1 || others[0].Name != "1" || others[0].Degraded != want {
			t.Fatalf("%s: %+v, want degraded = %v", when, others, want)
		}
	}
	const seenBy0110 = `SELECT count(*) FROM queengate.gateways_alone WHERE gateway = '1'`

	announce("1", RedisUnavailable)
	wantDegraded("before its first heartbeat", false)
	if scan[int](w, seenBy0110) != 0 {
		t.Fatal("0.11.0 takes a starting gateway for degraded")
	}
	announce("1", RedisUnavailable)
	wantDegraded("without Redis", true)
	if scan[int](w, seenBy0110) != 1 {
		t.Fatal("0.11.0 does not see the degraded gateway")
	}
	announce("1", "7")
	wantDegraded("after the outage", false)
	exec(`SELECT * FROM queengate.announce_gateway('1', 'unavailable', 78)`)
	wantDegraded("a gateway of 0.11.0 without Redis", true)

	exec(`UPDATE queengate.running_gateways SET seen_at = now() - interval '5 s'`)
	if others := announce("observer", "7"); len(others) != 0 {
		t.Fatalf("after five seconds of silence: %+v", others)
	}
	exec(`UPDATE queengate.running_gateways SET seen_at = now() - interval '61 min'`)
	announce("observer", "7")
	if n := scan[int](w, `SELECT count(*) FROM queengate.running_gateways`); n != 1 {
		t.Fatalf("%d rows, want only those of the last hour", n)
	}
}
