<?php

return [
    'default' => env('CACHE_STORE', 'file'),
    'stores' => [
        'file' => ['driver' => 'file', 'path' => storage_path('cache')],
        'database' => ['driver' => 'database', 'table' => 'cache'],
    ],
];
