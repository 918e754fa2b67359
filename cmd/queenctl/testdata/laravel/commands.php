<?php

use Illuminate\Support\Facades\{Artisan, Bus, DB, Queue};

Artisan::command('tables', function () {
    DB::unprepared('
        PRAGMA journal_mode = WAL;
        CREATE TABLE orders (id INTEGER PRIMARY KEY AUTOINCREMENT);
        CREATE TABLE cache (key PRIMARY KEY, value, expiration INT);
        CREATE TABLE jobs (id INTEGER PRIMARY KEY AUTOINCREMENT, queue, payload, attempts INT, reserved_at INT, available_at INT,
            created_at INT);
        CREATE TABLE failed_jobs (id INTEGER PRIMARY KEY, uuid UNIQUE, connection, queue, payload, exception, failed_at);
        CREATE TABLE job_batches (id PRIMARY KEY, name, total_jobs INT, pending_jobs INT, failed_jobs INT, failed_job_ids, options,
            cancelled_at INT, created_at INT, finished_at INT)');
});

Artisan::command('sql {statement}', fn ($statement) => $this->line(json_encode(DB::select($statement))));

Artisan::command('sizes', function () {
    $oldest = Queue::creationTimeOfOldestPendingJob() ? 'some' : 'none';
    $parts = implode(' + ', [Queue::pendingSize(), Queue::delayedSize(), Queue::reservedSize()]);
    $this->line(Queue::size() . " = $parts, oldest: $oldest");
    dispatch(new Steps('after reading'));
});

Artisan::command('size {queue}', fn ($queue) => $this->line('size: ' . Queue::size($queue)));

Artisan::command('enums', function () {
    Queue::push(new Steps('push'), '', QueueName::Mail);
    Queue::later(3600, new Steps('later'), '', PlainQueueName::mail);
    Queue::bulk([new Steps('bulk')], '', QueueName::Mail);
    $this->line('size: ' . Queue::size(QueueName::Mail));
});

Artisan::command('report', function () {
    dispatch(new Steps('report'))->onQueue('reports');
});

Artisan::command('reminders', function () {
    Bus::batch([new DelayedSteps('attribute'), (new Steps('property'))->delay(3600), new Steps('no delay')])->dispatch();
});

Artisan::command('many {count}', function ($count) {
    for ($n = 0; $n < $count; $n++) {
        dispatch(new Steps("job $n"));
    }
});

Artisan::command('enqueue {name} {steps=ok} {delay=0} {bytes=0}', function ($name, $steps, $delay, $bytes) {
    $steps = explode(',', $steps);
    dispatch(new Steps($name, $steps, ['tries' => count($steps), 'argument' => str_repeat('x', $bytes)]))->delay((int) $delay);
});

// Every job has one try, so none survives an attempt that is counted by mistake.
Artisan::command('backlog', function () {
    dispatch(new Steps('failing', ['throw'], ['tries' => 3, 'backoff' => 1]));
    for ($n = 1; $n < 500; $n++) {
        dispatch(new Steps("job $n"));
    }
});

Artisan::command('scenarios', function () {
    dispatch(new Steps('arguments', ['compare'], ['argument' => AWKWARD]));
    dispatch(new EncryptedSteps('encrypted', ['compare'], ['argument' => AWKWARD]));
    dispatch(new Steps('model', ['load'], ['argument' => Order::create()]));
    dispatch(new Steps('link', ['link']));
    dispatch(new Steps('output', ['print']));
    dispatch(new Steps('relative file', ['write a file']));
    dispatch(new Steps('streams', ['use the streams']));
    dispatch(fn () => record('closure', 'ran'));
    dispatch(new Steps('queue', ['release', 'ok'], ['tries' => 2]))->onQueue('mail');
    cache(['due delay' => time() + 3]);
    dispatch(new Steps('delay', ['read the clock']))->delay(3);
    dispatch(new Steps('past delay'))->delay(now()->subHour());

    dispatch(new Steps('default tries', ['throw']));
    dispatch(new Steps('events', ['throw'], ['tries' => 2]));
    dispatch(new Steps('events of a success', ['throw', 'ok'], ['tries' => 2]));
    dispatch(new Steps('backoff', ['throw', 'start the clock', 'read the clock'], ['tries' => 3, 'backoff' => [0, 3]]));
    dispatch(new Steps('release', ['release'], ['tries' => 2]));
    dispatch(new Steps('maxExceptions', ['throw', 'release', 'throw'], ['tries' => 9, 'maxExceptions' => 2]));
    dispatch(new Steps('retryUntil', ['throw', 'throw', 'ok'], ['retryUntil' => time() + 3600]));
    dispatch(new Steps('expired', ['ok'], ['retryUntil' => time() - 1]));
    dispatch(new Steps('fail', ['fail'], ['tries' => 3]));
    dispatch(new Steps('delete', ['delete'], ['tries' => 3]));
    dispatch(new Steps('middleware', ['ok'], ['tries' => 2]))->through([new ReleaseOnce()]);
    dispatch(new Steps('exit', ['exit']));
    dispatch(new Steps('crash', ['kill', 'throw', 'ok'], ['tries' => 3, 'timeout' => 3]));
    dispatch(new Steps('timeout', ['spin', 'ok'], ['tries' => 2, 'timeout' => 1]));

    dispatch(new UniqueSteps('unique'));
    dispatch(new UniqueSteps('unique'));
    Queue::bulk([new Steps('bulk'), new Steps('bulk')]);
    Bus::chain([new Steps('chain'), new Steps('chain', ['throw']), new Steps('chain', ['print'])])
        ->catch(fn () => record('chain', 'catch'))
        ->dispatch();
    Bus::batch([new Steps('batch'), new Steps('batch')])
        ->then(fn ($batch) => record('batch', "then, {$batch->processedJobs()} processed"))
        ->dispatch();
    Bus::batch([new Steps('failed batch', ['throw'])])
        ->catch(fn () => record('failed batch', 'catch'))
        ->finally(fn () => record('failed batch', 'finally'))
        ->dispatch();
    DB::transaction(function () {
        dispatch(new Steps('afterCommit', ['load'], ['argument' => Order::create()]))->afterCommit();
    });
    DB::beginTransaction();
    dispatch(new Steps('rolled back'))->afterCommit();
    dispatch(new Steps('rolled back by default'));
    DB::rollBack();
});
