//go:build compat

package e2e

import (
	"encoding/binary"
	"hash/crc32"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/benchdata"
	"github.com/queengate/queengate/internal/testkit/smtptest"
	"github.com/queengate/queengate/wire"
)

// withEpoch sets the producer epoch of an encoded batch.
func withEpoch(batch []byte, epoch uint16) []byte {
	const crcAt, epochAt = 17, 51
	binary.BigEndian.PutUint16(batch[epochAt:], epoch)
	binary.BigEndian.PutUint32(batch[crcAt:], crc32.Checksum(batch[crcAt+4:], crc32.MakeTable(crc32.Castagnoli)))
	return batch
}

// Today's broker must enforce the producer epoch that the release stored, and give the same ids the same id ranges.
func TestReleasedKafkaProducersAndIDRangesAreKept(t *testing.T) {
	forReleases(t, 8, func(t *testing.T, rel release) {
		s, upgrade := upgradable(t, rel, nil, "--kafka", "127.0.0.1:0")
		c := s.newCluster(t, `{}`)
		// write stores a Kafka batch and two version 7 UUIDs, or repeats them.
		write := func(name, wantStatus string) {
			t.Helper()
			k := newKafkaCluster(t, c)
			defer k.client.Close()
			if wantStatus == "queued" {
				k.create(name+"-records", 1)
			}
			if got, _ := k.produceRaw(name+"-records", time.Minute, withEpoch(rawBatch(7, 0, 2, "a"), 1)); got[0].ErrorCode != 0 || got[0].BaseOffset != 0 {
				t.Fatalf("%s: the Kafka batch got %+v", name, got)
			}
			for _, got := range c.push(t, m{"items": []m{
				{"queue": name, "payload": 1, "transactionId": "01900000-0000-7000-8000-000000000000"},
				{"queue": name, "payload": 2, "transactionId": "01910000-0000-7000-8000-000000000000"},
			}}) {
				if got.Status != wantStatus {
					t.Fatalf("%s: got %+v, want %s", name, got, wantStatus)
				}
			}
		}
		write("release", "queued")

		upgrade()
		k := newKafkaCluster(t, c)
		late, _ := k.produceRaw("release-records", time.Minute, rawBatch(7, 0, 1, "late"))
		k.wantCode("a batch of an older epoch", late[0].ErrorCode, kerr.InvalidProducerEpoch)
		write("release", "duplicate")
		write("today", "queued")
		var rows, distinct int
		noError(t, s.db.QueryRow(t.Context(), "SELECT count(id_ranges), count(DISTINCT id_ranges) FROM queen.log_txns").Scan(&rows, &distinct))
		if rows != 4 || distinct != 2 {
			t.Errorf("%d rows have %d different id ranges, want 4 and 2", rows, distinct)
		}
	})
}

// The release is killed during a price change. Some owners' emails await a retry, some are untried, and the others are not queued yet.
func TestReleasedPriceChangeAndItsEmailsAreFinished(t *testing.T) {
	forReleases(t, 8, func(t *testing.T, rel release) {
		const tenants = 40 // the request itself reprices 25
		mail := smtptest.New(t)
		mail.Use(smtptest.Hooks{Recipient: func(string) error { return smtptest.Reply(451, "try again later") }})
		s, upgrade := upgradable(t, rel, mailSettings(mail))
		s.exec(t, benchdata.TenantsSQL(tenants, "free", "local"))
		holds := func(condition string) (ok bool) {
			noError(t, s.db.QueryRow(t.Context(), "SELECT "+condition).Scan(&ok))
			return ok
		}
		blocker, err := s.db.Begin(t.Context())
		noError(t, err)
		defer func() { _ = blocker.Rollback(t.Context()) }() // only after a failure
		_, err = blocker.Exec(t.Context(), "SELECT pg_advisory_xact_lock('queengate.price_changes'::regclass::oid::bigint)")
		noError(t, err)
		s.asOperator(t).want(200, "PATCH /plans/free", `{"price":{"currency":"EUR","monthly_fee":"49.00"}}`)
		testkit.Eventually(t, testkit.Patience, "a failed email", func() bool { return holds("EXISTS (SELECT FROM queengate.mailboxes WHERE failures > 0)") })

		s.proc.Kill()
		s.exec(t, `SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = current_database() AND application_name LIKE 'queengate-%';
			UPDATE queengate.mailboxes SET due_at = now()`)
		noError(t, blocker.Rollback(t.Context()))
		const repriced = "NOT EXISTS (SELECT FROM queengate.plan_history WHERE plan = 'free' AND until IS NULL AND price IS NULL)"
		if holds(repriced) {
			t.Fatal("the release has finished the price change")
		}
		mail.Use(smtptest.Hooks{})
		upgrade()

		testkit.Eventually(t, testkit.Patience, "the price change and its emails", func() bool { return holds(repriced + " AND NOT EXISTS (TABLE queengate.mail_queue)") })
		emails, owners := mail.Take(), map[string]bool{}
		for _, email := range emails {
			owners[email.To] = true
			if !strings.Contains(email.Body, "49.00") {
				t.Errorf("the email to %s lacks the price:\n%s", email.To, email.Body)
			}
		}
		if len(emails) != tenants || len(owners) != tenants {
			t.Errorf("%d owners got %d emails, want %d of each", len(owners), len(emails), tenants)
		}
	})
}

func TestReleasedServiceSettingsAndRecoveryLoginsAreKept(t *testing.T) {
	forReleases(t, 8, func(t *testing.T, rel release) {
		s, upgrade := upgradable(t, rel, nil)
		op := s.asOperator(t)
		const email = "lead@example.com"
		op.want(201, "POST /users", m{"email": email, "is_operator": true, "password": memberPassword})
		lead := op.loggedIn(email, memberPassword)
		device := lead.enableTOTP()
		lead.want(200, "PUT /two-factor", totpRequired)
		codes := decode[wire.RecoveryCodes](t, lead.want(200, "POST /auth/totp/recovery-codes", m{"password": memberPassword, "code": device()}).body).Codes
		login := op.anonymous().want(200, "POST /auth/login", m{"email": email, "password": memberPassword, "code": codes[0]})
		cookie, _, _ := strings.Cut(login.header.Get("Set-Cookie"), ";")

		upgrade()
		op = s.asOperator(t)
		op.operatorSession().wantEnrolment()
		op.anonymous().with(header("Cookie", cookie)).get("/auth/me").has(`{"recovery_login":true}`)
	})
}

// Format 9 added tenants' providers. An older plan gets that feature only from the script on the upgrade page.
func TestReleasedPlansGainSingleSignOnOnlyOnRequest(t *testing.T) {
	forReleases(t, 8, func(t *testing.T, rel release) {
		s, upgrade := upgradable(t, rel, nil)
		hadSSO := rel.format() >= 9

		upgrade()
		op := s.asOperator(t)
		features := decode[struct{ Features map[string]bool }](t, op.get("/plans/pro").body).Features
		if features["sso"] != hadSSO || !features["kv"] {
			t.Fatalf("the upgrade has changed the features of pro to %v", features)
		}
		variables := "URL=" + s.proc.Credentials.GatewayURL + " OPERATOR_KEY=" + s.proc.Credentials.OperatorKey
		commandOutput(t, "bash", "-ec", variables+"\n"+guideScript(t, "reference/upgrades/earlier.md"))
		op.get("/plans/pro").has(`{"features": {"sso": true, "kv": true}}`)
	})
}
