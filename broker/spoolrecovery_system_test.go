//go:build system && linux

package broker

import (
	"testing"

	"github.com/queengate/queengate/broker/spool"
	"github.com/queengate/queengate/internal/testkit/volume"
)

func TestSpoolVolumeIsSharedAndDrainsWhenFull(t *testing.T) {
	t.Parallel()
	const headroom = 256 << 10
	dir := volume.New(t, 1<<20+headroom)
	checkSpoolShares(t, spool.Config{Dir: dir}, func() { volume.Fill(t, dir) })
}
