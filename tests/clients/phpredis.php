<?php
// Uses the cache as programs with phpredis do, plain and as a cluster. Arguments: host, port.

function check($expected, $got) {
    if ($expected !== $got) {
        throw new Exception("expected " . var_export($expected, true) . ", got " . var_export($got, true));
    }
}

// The map lacks a node while that has been silent for half a second, as on a busy machine.
function client_of_three_nodes($host, $port) {
    $deadline = time() + 60;
    while (true) {
        $cluster = new RedisCluster(null, ["$host:$port"], 5, 5, false, ["php", "any"]);
        $nodes = count($cluster->_masters());
        if ($nodes === 3 || time() > $deadline) {
            check(3, $nodes);
            return $cluster;
        }
        usleep(200000);
    }
}

[, $host, $port] = $argv;
$plain = new Redis();
$plain->connect($host, (int)$port);
$plain->auth(["php", "any"]);
$cluster = client_of_three_nodes($host, $port + 1);
foreach ([$plain, $cluster] as $client) {
    check(true, $client->mset(["a" => "1", "b" => "2", "c" => "3"]));
    check(["1", false, "3"], $client->mget(["a", "none", "c"]));
    check(43, $client->incrBy("b", 41));
    check(true, $client->set("a", "x", ["ex" => 100]));
    check(false, $client->set("a", "y", ["nx"]));
    check(3, $client->del(["a", "b", "c"]));
}
echo "phpredis\n";
