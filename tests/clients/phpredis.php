<?php
// Uses the cache as programs with phpredis do, plain and as a cluster. Arguments: host, port.

function check($expected, $got) {
    if ($expected !== $got) {
        throw new Exception("expected " . var_export($expected, true) . ", got " . var_export($got, true));
    }
}

[, $host, $port] = $argv;
$plain = new Redis();
$plain->connect($host, (int)$port);
$plain->auth(["php", "any"]);
$cluster = new RedisCluster(null, [$host . ":" . ($port + 1)], 5, 5, false, ["php", "any"]);
check(3, count($cluster->_masters()));
foreach ([$plain, $cluster] as $client) {
    check(true, $client->mset(["a" => "1", "b" => "2", "c" => "3"]));
    check(["1", false, "3"], $client->mget(["a", "none", "c"]));
    check(43, $client->incrBy("b", 41));
    check(true, $client->set("a", "x", ["ex" => 100]));
    check(false, $client->set("a", "y", ["nx"]));
    check(3, $client->del(["a", "b", "c"]));
}
echo "phpredis\n";
