package recovery

import (
	"sync"
	"time"
)

// maxDelay is how much longer than its handler a job may take, from its push, in normal service.
const maxDelay = 3 * time.Second

type job struct {
	queue    string
	pushed   time.Time
	length   time.Duration
	accepted bool
	starts   int
	finished bool
}

// ledger records what happens to each job, and when the service was last abnormal. It is safe for concurrent use.
type ledger struct {
	mu       sync.Mutex
	jobs     []job                // by id
	symptoms map[string]time.Time // when each was last seen
}

func (l *ledger) add(queue string, length time.Duration) (id int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.jobs = append(l.jobs, job{queue: queue, pushed: time.Now(), length: length})
	return len(l.jobs) - 1
}

// update changes a job and returns a copy.
func (l *ledger) update(id int, change func(*job)) job {
	l.mu.Lock()
	defer l.mu.Unlock()
	change(&l.jobs[id])
	return l.jobs[id]
}

// forgetStarts excuses the runs of a killed worker, which must be repeated.
func (l *ledger) forgetStarts(queue string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range l.jobs {
		if l.jobs[i].queue == queue {
			l.jobs[i].starts = 0
		}
	}
}

func (l *ledger) count(matches func(job) bool) (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, j := range l.jobs {
		if matches(j) {
			n++
		}
	}
	return n
}

func (j job) unfinished() bool { return j.accepted && !j.finished }
func (j job) overdue() bool    { return j.unfinished() && time.Since(j.pushed) > j.length+maxDelay }
func (j job) repeated() bool   { return j.starts > 1 }

// observe records a symptom of abnormal service.
func (l *ledger) observe(symptom string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.symptoms[symptom] = time.Now()
}

func (l *ledger) seenSince(symptom string, since time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.symptoms[symptom].After(since)
}

// lastSymptom returns the latest symptom after a given time, or else "" and that time.
func (l *ledger) lastSymptom(since time.Time) (symptom string, at time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	at = since
	for s, seen := range l.symptoms {
		if seen.After(at) {
			symptom, at = s, seen
		}
	}
	return symptom, at
}
