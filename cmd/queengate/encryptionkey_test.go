package main

import (
	"strings"
	"testing"

	"github.com/queengate/queengate/cmd/queengate/internal/config"
	"github.com/queengate/queengate/internal/datadir"
	"github.com/queengate/queengate/internal/settings/conf"
	"github.com/queengate/queengate/internal/testkit/pgtest"
	"github.com/queengate/queengate/migrations"
)

func TestGeneratedEncryptionKeySurvivesRestartsAndAConfiguredKey(t *testing.T) {
	t.Parallel()
	dir, err := datadir.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	queues := pgtest.New(t, migrations.Broker)
	own := conf.Secret(strings.Repeat("0123", 16))
	starts := []config.Broker{{}, {}, {EncryptionKey: own}}
	for i := range starts {
		if err := ensureEncryptionKey(t.Context(), dir, &starts[i], queues); err != nil {
			t.Fatal(err)
		}
	}
	if starts[0].EncryptionKey == "" || starts[0].EncryptionKey != starts[1].EncryptionKey {
		t.Error("the generated key was not kept")
	}
	if ring, err := starts[2].Keyring(); err != nil || len(ring.IDs()) != 2 || starts[2].EncryptionKey != own {
		t.Errorf("with a configured key: %v, %v", ring.IDs(), err)
	}
}
