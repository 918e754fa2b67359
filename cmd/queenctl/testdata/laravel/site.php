<?php

use Illuminate\Foundation;

class HttpKernel extends Foundation\Http\Kernel
{
    protected $middleware = [
        Foundation\Http\Middleware\PreventRequestsDuringMaintenance::class,
        Foundation\Http\Middleware\ValidatePostSize::class,
        Foundation\Http\Middleware\TrimStrings::class,
        Foundation\Http\Middleware\ConvertEmptyStringsToNull::class,
    ];
}

class SiteProvider extends Illuminate\Support\ServiceProvider
{
    public function boot()
    {
        $this->app['router']->any('{path}', fn () => 'the home page')->where('path', '.*');
        recordQueueEvents();
        if (env('FORWARD_REPORTS')) {
            $this->app['queue']->forward('reports', 'default');
            $this->app['queue']->forward('default', 'mail');
        }
    }
}
