package migrations_test

import (
	"os"
	"testing"
)

func TestAnUpgradeHoldsNotificationsOnlyIfNoGatewayHasRunSinceARestore(t *testing.T) {
	t.Parallel()
	migration, err := os.ReadFile("gateway/00085_held_notifications.sql")
	if err != nil {
		t.Fatal(err)
	}
	w := newWorld(t)
	w.exec("INSERT INTO queengate.incarnation_heartbeats VALUES ('a', extract(epoch FROM now()) * 1000)")
	w.exec("INSERT INTO queengate.epochs (id, incarnation, kind) VALUES (1, 'b', 'switch')")
	for afterHeartbeat, want := range map[string]bool{"-1 hour": false, "1 hour": true} {
		w.exec("UPDATE queengate.epochs SET began_at = now() + interval '" + afterHeartbeat + "'")
		w.exec("ALTER TABLE queengate.epochs DROP COLUMN holds_notifications")
		w.exec(string(migration))
		if held := scan[bool](w, "SELECT queengate.notifications_held()"); held != want {
			t.Errorf("a switch %s after the last heartbeat: held is %t, want %t", afterHeartbeat, held, want)
		}
	}
}
