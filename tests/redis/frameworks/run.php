<?php
// Does the main job of a PHP framework with the service `redis`: run.php FUNCTION
set_error_handler(fn ($level, $text) => throw new ErrorException($text), E_WARNING | E_NOTICE);

function check(bool $holds): void
{
    $holds or throw new Exception('a check has failed');
}

function sessions(string $key): void
{
    ini_set('session.save_handler', 'redis');
    ini_set('session.save_path', 'tcp://redis:6379?database=3');
    ini_set('redis.session.locking_enabled', '1');
    foreach ([1, 2, 3] as $visit) {
        session_id($key);
        session_start();
        check(($_SESSION['visits'] = ($_SESSION['visits'] ?? 0) + 1) === $visit);
        session_write_close();
    }
}

function symfony(string $key): void
{
    require 'Symfony/Component/Cache/autoload.php';
    $redis = Symfony\Component\Cache\Adapter\RedisAdapter::createConnection('redis://redis/3');
    $cache = new Symfony\Component\Cache\Adapter\RedisTagAwareAdapter($redis, $key);
    $get = fn ($value) => $cache->get('page', fn ($item) => $item->tag('news') ? $value : null, 0);
    check($get('old') === 'old' && $get('new') === 'old');
    check($cache->invalidateTags(['news']) && $get('new') === 'new');
    check($cache->delete('page') && $get('last') === 'last');
}

function laravel(string $key): void
{
    require 'Illuminate/Cache/autoload.php';
    require 'Illuminate/Redis/autoload.php';
    $redis = new Illuminate\Redis\RedisManager(null, 'phpredis', ['default' => ['host' => 'redis', 'port' => 6379, 'database' => 3]]);
    $cache = new Illuminate\Cache\Repository(new Illuminate\Cache\RedisStore($redis, $key));
    check($cache->putMany(['a' => 1, 'b' => [2]], 60) && !$cache->add('a', 5, 60) && $cache->increment('a') === 2);
    check($cache->get('b') === [2]);
    $lock = $cache->lock('lock', 60);
    check($lock->get() && !$cache->lock('lock', 60)->get() && $lock->release() && $cache->lock('lock', 60)->get());
}

$argv[1](bin2hex(random_bytes(16)));
