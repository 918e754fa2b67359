<?php
// A Laravel application on Debian's packages. The test adds the files of docs/guides/laravel.md.

use Illuminate\Foundation;

require_once 'Illuminate/autoload.php';
require_once __DIR__ . '/../app/Providers/QueengateServiceProvider.php';
require_once __DIR__ . '/../jobs.php';
require_once __DIR__ . '/../site.php';

if (method_exists(Foundation\Application::class, 'configure')) { // the layout of Laravel 11 and later
    return Foundation\Application::configure(dirname(__DIR__))->withMiddleware()->withExceptions()->create();
}
$app = new Foundation\Application(dirname(__DIR__));
$app->singleton(Illuminate\Contracts\Http\Kernel::class, HttpKernel::class);
$app->singleton(Illuminate\Contracts\Console\Kernel::class, Foundation\Console\Kernel::class);
$app->singleton(Illuminate\Contracts\Debug\ExceptionHandler::class, Foundation\Exceptions\Handler::class);
return $app;
