//go:build system && adapters

package main

import (
	"fmt"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/wire"
)

// laravel runs behind nginx, which stays up while PHP-FPM is stopped.
type laravel struct {
	a   *application
	fpm *process
}

func newLaravel(t *testing.T) *application {
	t.Helper()
	a := newApplication(t, "laravel")
	a.framework = &laravel{a: a}
	a.shell("mkdir -p app/Providers bootstrap/cache storage/framework; touch storage/app.sqlite").awaitExit(0)
	a.write("app/Providers/QueengateServiceProvider.php", a.block("// app/Providers/QueengateServiceProvider.php"))
	a.write("ca.ini", "curl.cainfo = "+a.env["SSL_CERT_FILE"])
	a.env["PHP_INI_SCAN_DIR"] = a.dir
	a.insertLines("config/queue.php", "//")
	a.shell(a.block("openssl rand")).awaitExit(0)
	a.command("tables").awaitExit(0)

	account, err := user.Current()
	if err != nil {
		t.Fatal(err)
	}
	address := "127.0.0.1:" + strconv.Itoa(testkit.FreePort(t)) // the folder's path can be too long for a socket
	local := strings.NewReplacer(
		"unix:/run/php/jobs.sock", address, "/run/php/jobs.sock", address, "/srv/app", a.dir, "www-data", account.Username,
	)
	a.write("fpm.conf", "[global]\nerror_log = "+filepath.Join(a.dir, "fpm.log")+"\n"+local.Replace(a.block("[jobs]")))
	a.write("nginx.conf", `daemon off; master_process off; pid nginx.pid; events {}
		http {
			access_log off;
			client_body_temp_path temp; fastcgi_temp_path temp; proxy_temp_path temp; scgi_temp_path temp; uwsgi_temp_path temp;
			`+local.Replace(a.block("fastcgi_pass"))+"}")
	a.start("/usr/sbin/nginx", "-p", a.dir, "-c", "nginx.conf", "-e", "stderr")
	return a
}

func (l *laravel) command(args ...string) *process {
	return l.a.start(l.a.program("php"), append([]string{"artisan"}, args...)...)
}

func (l *laravel) startServer() {
	config := filepath.Join(l.a.dir, "fpm.conf")
	l.fpm = l.a.start(l.a.program("php-fpm"), "--nodaemonize", "--allow-to-run-as-root", "--fpm-config", config)
	l.a.awaitServer()
}

func (l *laravel) signalMaster(s syscall.Signal) {
	if err := l.fpm.cmd.Process.Signal(s); err != nil {
		l.a.t.Fatal(err)
	}
}

func (l *laravel) stopServer() {
	l.signalMaster(syscall.SIGQUIT)
	l.fpm.awaitExit(0)
}

func (l *laravel) deploy() {
	starts := func() int { return strings.Count(l.a.read("fpm.log"), "ready to handle connections") }
	before := starts()
	l.command("down").awaitExit(0)
	l.command("config:cache").awaitExit(0)
	l.a.write("restarting", "")
	l.signalMaster(syscall.SIGUSR2)
	l.a.await("PHP-FPM to reload", func() bool { return starts() > before })
	l.command("up").awaitExit(0)
}

func (l *laravel) unsetSecret() {
	l.a.write(".env", strings.Replace(l.a.read(".env"), l.a.secret(), "", 1))
}

func (l *laravel) runScenariosOnOwnBackend() {
	l.a.env["QUEUE_CONNECTION"] = "database"
	l.command("scenarios").awaitExit(0)
	l.a.shell("while true; do php artisan queue:work --queue=default,mail --sleep=0.1 || true; done")
}

func TestLaravelRetriesAFailedJob(t *testing.T) {
	t.Parallel()
	a := newLaravel(t)
	a.startServer()
	a.startWorker("default")
	a.enqueue("order", "throw,throw until fixed")
	a.awaitLines(3)
	a.awaitCounts("default", wire.JobCounts{})
	a.command("sql", "SELECT connection, queue FROM failed_jobs").awaitOutput(`[{"connection":"queengate","queue":"default"}]`)

	a.write("fixed", "")
	a.command("queue:retry", "all").awaitExit(0)
	const attempts = "order: attempt 1 on default: throw\norder: attempt 2 on default: throw until fixed\n"
	a.awaitLines(5)
	a.awaitCounts("default", wire.JobCounts{})
	a.checkJournal(attempts + "order: failed with RuntimeException\n" + attempts)
	a.command("sql", "SELECT * FROM failed_jobs").awaitOutput("[]")
}

func TestLaravelMakesADeadLetterWithoutFailedJobs(t *testing.T) {
	t.Parallel()
	a := newLaravel(t)
	a.command("sql", "DROP TABLE failed_jobs").awaitExit(0)
	a.startServer()
	a.startWorker("default")
	a.enqueue("order", "throw")
	a.checkError("dead", "cannot write to failed_jobs: card declined")
	a.checkJournal("order: attempt 1 on default: throw\norder: failed with RuntimeException\n")
}

func TestLaravelWaitsDuringMaintenance(t *testing.T) {
	t.Parallel()
	a := newLaravel(t)
	a.startServer()
	a.command("down", "--redirect=/", "--status=200").awaitExit(0)
	a.enqueue("order")
	a.startWorker("default").awaitOutput("the application is unavailable")
	a.checkJournal("")
	a.command("up").awaitExit(0)
	a.checkJournal("order: attempt 1 on default: ok\n")
}

func TestLaravelCountsNoAttemptForABrokenRelease(t *testing.T) {
	t.Parallel()
	a := newLaravel(t)
	a.enqueue("order")
	working := a.read("public/index.php")
	broken := `<?php empty($_SERVER['HTTP_X_JOBS_SECRET']) or throw new Error('broken');`
	a.write("public/index.php", strings.Replace(working, "<?php", broken, 1))
	a.startServer()
	a.startWorker("default")
	a.checkError("retrying", "HTTP 500")
	a.write("public/index.php", working)
	a.deploy()
	a.awaitCounts("default", wire.JobCounts{})
	a.checkJournal("order: attempt 1 on default: ok\n")
}

func TestLaravelRunsAJobOnceThatSendsOutput(t *testing.T) {
	t.Parallel()
	a := newLaravel(t)
	a.startServer()
	a.startWorker("default")
	a.enqueue("order", "flush")
	a.awaitCounts("default", wire.JobCounts{})
	a.enqueue("export", "take over the output")
	a.awaitCounts("default", wire.JobCounts{})
	a.checkJournal("export: attempt 1 on default: take over the output\norder: attempt 1 on default: flush\n")
}

func TestLaravelRecordsAJobThatFailsInATransaction(t *testing.T) {
	t.Parallel()
	a := newLaravel(t)
	a.startServer()
	a.startWorker("default")
	a.enqueue("order", "throw in a transaction")
	a.awaitCounts("default", wire.JobCounts{})
	a.command("sql", "SELECT queue FROM failed_jobs").awaitOutput(`[{"queue":"default"}]`)
}

func TestLaravelPostponesARunningJobOfAKilledWorker(t *testing.T) {
	t.Parallel()
	a := newLaravel(t)
	a.startServer()
	a.enqueue("slow", "wait for the test")
	killed := a.startWorker("default", "--lease", "3s")
	a.awaitLines(1)
	killed.signal(syscall.SIGKILL)
	a.startWorker("default")
	a.awaitPostponed(2)
	a.write("proceed", "")
	a.awaitCounts("default", wire.JobCounts{})
	a.checkJournal("slow: attempt 1 on default: wait for the test\nslow: finished\n")
	a.command("sql", "SELECT * FROM failed_jobs").awaitOutput("[]")
}

// awaitPostponed waits until the queue's one job has been postponed after at least that many deliveries, and has never failed.
func (a *application) awaitPostponed(deliveries int64) {
	a.t.Helper()
	var job client.ListedJob
	a.await(fmt.Sprint("the job to be postponed after delivery ", deliveries), func() bool {
		job = a.awaitJobIn("retrying")
		return job.Attempts >= deliveries && job.RetryAt != nil
	})
	if job.Failures > 0 {
		a.t.Fatalf("the job has failed %d times", job.Failures)
	}
}

func TestLaravelKeepsWhatAJobWritesToItsStreams(t *testing.T) {
	t.Parallel()
	a := newLaravel(t)
	a.startServer()
	a.startWorker("default")
	a.enqueue("export", "use the streams")
	a.awaitFile("fpm.log", "progress")
	a.awaitFile("fpm.log", "result")
}

func TestLaravelRunsJobsAtOnceWithItsCacheInSQLite(t *testing.T) {
	t.Parallel()
	a := newLaravel(t)
	a.write(".env", a.read(".env")+"CACHE_STORE=database\n")
	a.command("sql", "PRAGMA journal_mode = DELETE").awaitExit(0) // as in a new application
	a.command("many", "100").awaitExit(0)
	a.startServer()
	worker := a.startWorker("default")
	a.awaitLines(100)
	a.awaitCounts("default", wire.JobCounts{})
	worker.checkOutput("HTTP 500", 0)
	a.command("sql", "SELECT * FROM cache").awaitOutput("[]")
}
