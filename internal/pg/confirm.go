package pg

import (
	"net/http"

	"github.com/queengate/queengate/wire"
)

// AwaitStandby is a statement that makes its transaction's commit wait for the synchronous standby, if there is one. A response
// such as "already done" needs it. The earlier attempt is visible without being on the standby if its wait was cancelled or the
// primary has restarted, and a commit that has written or locked no row does not wait.
//
// An empty logical message writes to the WAL without a table or a lock. Every role may emit one, unless that was revoked.
const AwaitStandby = `DO $$ BEGIN
    IF current_setting('synchronous_standby_names') <> '' THEN
        PERFORM pg_logical_emit_message(true, 'queengate', '');
    END IF;
EXCEPTION WHEN insufficient_privilege OR feature_not_supported THEN
END $$`

// MayConfirmWrite reports whether a client that repeats a write may take err as proof that its first attempt succeeded.
func MayConfirmWrite(err error) bool {
	e := wire.AsError(err)
	return e != nil && (e.Code.Status() == http.StatusNotFound || e.Code.Status() == http.StatusConflict)
}
