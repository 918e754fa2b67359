package store

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/queengate/queengate/internal/testkit"
)

// needNoOwnerProbe lists the statements with a bigint parameter that TestStatementsCheckTheOwnerOfAnID leaves out.
var needNoOwnerProbe = []string{
	// The transaction has just locked the queue, by its tenant and name.
	rewriteQueue, setEncryption, wakeWaitingGroups, setKafkaPartitions,

	// The transaction has moved the ids into the block that the tenant's fence reserves.
	deleteCopiedPartitions, acceptPartitions,

	// The id is a position in a list, or names partitions to skip for a while.
	trackPartitions, retentionSoft, nextTimers, dueTimers,

	// It acts for no tenant: it reads the retention rules of whichever queue has the partition.
	trimPartitions,

	// No parameter is the id of a queue or partition.
	ackCompletedCall.sql, ackCall.sql, ackSpansCall.sql, framesCall.sql, setLockTimeoutCall.sql, deadLetterHead, forceDeadLetterHead,
	provision, changes, names, seekGroup, sqlRegister, sqlRegisterScope, sqlSeedNext, recordDefaultPoll, saveIdlePolls,
	blockedPartitions, browsePartitions, listJobs, delayedJobs, removedReplays, searchSegments, sqlFetchRanges, sqlChanged, sqlLiveness,
	laggingLanes, groupLanes, listQueues, queuesAfter, listPartitions, idlePartitionCounts, partitionGrowth, inventory, tenantHasRows,
	writeMinute, purge, historyOfQueues, historyOfTenant, historyOfCell, workloadOfTenant, workloadOfCell, processHistory,
	lockKafkaGroup, findKafkaOffsets, commitKafkaOffsets, advanceKafkaOffsets.sql, deleteKafkaRecords,
	kvNamespaces, applyKV.sql, lockKV, writeKV, accountKV, listKVKeys, listKVRange, claimEphemeral, renewEphemeral,
	listLetters, listQueueLetters, purgeLetters, letterSignatures, letterAtOffset, countLetters,
	confirmRedrive, forgetRedrives, insertRedrive, listRedrives, claimRedrive, redrivePage, settleRedrive, renewRedrive, releaseRedrive, finishRedrive,
	renewTask, releaseTask, sweepTrimmed, foldRetentionStory, purgeWrites, retentionOfTenant, retentionByQueue,
	registerStream, listStreams, streamState, streamPartitions, timerQueues, listTimers, tracesOfMessage, tracesByName, traceNames, purgeTraces,
	setStepTimeout, beginTransfer, nextRound, pauseTenant, freezeTenant, releaseTenant, leaveCell, discardTransfer, clearTenant, receiveTenant,
	finishTransfer, activateTenant, reopenTenant, lastPause, deleteStranded, enterSource, readParked, enterTarget, writeParked, hasForeignUUIDs, countChunk,
}

// featureSQLWithoutIDs matches the SQL of features whose bigint parameters are no ids of queues or partitions. Features name those.
var featureSQLWithoutIDs = regexp.MustCompile(`queen\.(config_since|retry_jobs?|cancel_job|partition_named)\(|queen\.expired_groups|::xid8|` +
	`partition_id = p\.id AND offset_ = \$3 OFFSET 0\) d WHERE tenant_id = \$1|` +
	`tenant_id = \$1 AND partition_uid = \$2 AND first_offset <= \$3`)

// indexerSQL matches the statements of dedupindex.Step. Its transaction first checks the owner: TestAStepChecksThePartitionsOwner.
var indexerSQL = regexp.MustCompile(`queen\.(dedup_runs|dedup_pages|lock_dedup_index|purge_dedup_index)|` +
	`q\.tenant_id = \$2 AND q\.dedup_window_seconds > 0|id_ranges, hashes FROM queen\.log_txns`)

func TestEveryStatementWithAnIDHasAnOwnerProbe(t *testing.T) {
	testkit.SkipIfShort(t)
	t.Parallel()
	w := newWorld(t)
	conn := w.connect()
	covered := slices.Clone(needNoOwnerProbe)
	for _, p := range slices.Concat(tenantProbes, uidProbes) {
		covered = append(covered, p.sql)
	}
	for _, sql := range slices.Concat(statements, slices.DeleteFunc(slices.DeleteFunc(featureSQL(t), featureSQLWithoutIDs.MatchString), indexerSQL.MatchString)) {
		if !slices.Contains(covered, sql) && strings.Contains(strings.Join(w.describe(conn, sql).Parameters, " "), "bigint") {
			t.Errorf("this statement may take the id of a queue or partition; add an ownerProbe, or list why it needs none:\n%s", sql)
		}
	}
}

// featureSQL returns the statements that packages under broker/internal run with Store.InTx.
func featureSQL(t *testing.T) (all []string) {
	isSQL := regexp.MustCompile(`(?s)^\s*(SELECT|WITH|INSERT|UPDATE|DELETE)\b.*queen\.`)
	err := filepath.WalkDir("../internal", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
			return err
		}
		for n := range ast.Preorder(noError(parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution))) {
			if l, ok := n.(*ast.BasicLit); ok && l.Kind == token.STRING {
				if text := noError(strconv.Unquote(l.Value)); isSQL.MatchString(text) {
					sql, _, err := pgx.NamedArgs{}.RewriteQuery(t.Context(), nil, text, nil)
					all = append(all, noError(sql, err))
				}
			}
		}
		return nil
	})
	if err != nil || len(all) == 0 {
		t.Fatalf("found %d statements of features, error %v", len(all), err)
	}
	return all
}
