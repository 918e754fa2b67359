<?php
// Nothing in this file knows Queengate.

use Illuminate\Bus\{Batchable, Queueable};
use Illuminate\Contracts\Queue\{ShouldBeEncrypted, ShouldBeUnique, ShouldQueue};
use Illuminate\Database\Eloquent\Model;
use Illuminate\Queue\{InteractsWithQueue, SerializesModels};
use Illuminate\Support\Facades\Queue;

const AWKWARD = ['  padded ', '', "nul\0 é 😀 \u{2028} \\ \" /", PHP_INT_MAX, 0.1 + 0.2, 1.0, null, [], ['b' => 1, 'a' => 2]];

function record(string $name, string $event): void
{
    file_put_contents(__DIR__ . '/journal', "$name: $event\n", FILE_APPEND | LOCK_EX);
}

function recordQueueEvents(): void
{
    foreach (['before', 'after', 'exceptionOccurred', 'failing'] as $hook) {
        Queue::$hook(function ($event) use ($hook) {
            if (str_starts_with($event->job->resolveName(), 'events')) {
                record($event->job->resolveName(), $hook);
            }
        });
    }
}

class Order extends Model
{
    public $timestamps = false;
}

/** Takes one step in each attempt, and repeats the last. */
class Steps implements ShouldQueue
{
    use Batchable, InteractsWithQueue, Queueable, SerializesModels;

    public $tries, $backoff, $maxExceptions, $retryUntil, $timeout, $argument;

    public function __construct(protected string $name, protected array $steps = ['ok'], array $properties = [])
    {
        foreach ($properties as $property => $value) {
            $this->$property = $value;
        }
    }

    public function displayName()
    {
        return $this->name;
    }

    public function handle()
    {
        $step = $this->steps[$this->attempts() - 1] ?? end($this->steps);
        record($this->name, "attempt {$this->attempts()} on {$this->job->getQueue()}: $step");
        match ($step) {
            'ok' => usleep(20_000),
            'throw' => throw new RuntimeException('card declined'),
            'throw until fixed' => file_exists(__DIR__ . '/fixed') || throw new RuntimeException('card declined'),
            'fail' => $this->fail(),
            'delete' => $this->delete(),
            'release' => $this->release(),
            'release for an hour' => $this->release(now()->addHour()),
            'start the clock' => $this->startTheClock(),
            'read the clock' => record($this->name, time() >= cache("due $this->name") ? 'waited' : 'too early'),
            'print' => print(str_repeat('x', 100_000)),
            'flush' => flush(),
            'take over the output' => $this->takeOverTheOutput(),
            'throw in a transaction' => $this->throwInATransaction(),
            'exit' => exit(0),
            'kill' => posix_kill(getmypid(), 9),
            'outlast a deployment' => $this->outlastADeployment(),
            'wait for the test' => $this->waitForTheTest(),
            'write a file' => $this->writeAFile(),
            'use the streams' => fwrite(STDERR, "progress\n") && fwrite(STDOUT, "result\n") && fgets(STDIN),
            'spin' => $this->spin(),
            'link' => record($this->name, url('/orders')),
            'compare' => record($this->name, $this->argument === AWKWARD ? 'same arguments' : 'other arguments'),
            'load' => record($this->name, "order {$this->argument->id}"),
        };
    }

    private function takeOverTheOutput()
    {
        while (ob_get_level()) {
            ob_end_clean();
        }
        echo 'an export';
    }

    private function throwInATransaction()
    {
        app('db')->beginTransaction();
        throw new RuntimeException('card declined');
    }

    public function failed($e)
    {
        record($this->name, 'failed with ' . get_debug_type($e));
    }

    private function startTheClock()
    {
        cache(["due $this->name" => time() + 3]);
        throw new RuntimeException('card declined');
    }

    private function outlastADeployment()
    {
        for ($left = 10; $left > 0; $left -= (int) file_exists(__DIR__ . '/restarting')) {
            usleep(100_000); // a signal ends one sleep
        }
        record($this->name, 'finished');
    }

    private function waitForTheTest()
    {
        while (!file_exists(__DIR__ . '/proceed')) {
            usleep(50_000);
        }
        record($this->name, 'finished');
    }

    private function writeAFile()
    {
        file_put_contents('export.csv', 'rows');
        record($this->name, file_exists(base_path('export.csv')) ? "in the application's folder" : 'in ' . getcwd());
    }

    private function spin()
    {
        while (true) {
            md5('busy');
        }
    }
}

class UniqueSteps extends Steps implements ShouldBeUnique {}

class EncryptedSteps extends Steps implements ShouldBeEncrypted {}

#[Illuminate\Queue\Attributes\Delay(3600)]
class DelayedSteps extends Steps {}

enum QueueName: string
{
    case Mail = 'mail';
}

enum PlainQueueName
{
    case mail;
}

class ReleaseOnce
{
    public function handle($job, $next)
    {
        $job->attempts() === 1 ? $job->release(1) : $next($job);
    }
}
