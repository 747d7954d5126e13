<?php
// A guest book: notes in SQLite, and uploaded files in a folder that nginx serves.

const UPLOADS = '/var/www/uploads';

function reply(int $status, array $body): never
{
    http_response_code($status);
    header('Content-Type: application/json');
    exit(json_encode($body) . "\n");
}

// PHP's default status for an uncaught error would be 200.
set_exception_handler(function (Throwable $error) {
    error_log($error);
    reply(500, ['error' => 'internal error; see the log of fpm']);
});

$db = new PDO('sqlite:/var/www/data/notes.sqlite');
// A commit deletes the journal. By default SQLite does not sync that, so a power cut can undo the last commit.
$db->exec('PRAGMA synchronous = EXTRA');
$db->exec('CREATE TABLE IF NOT EXISTS notes (id INTEGER PRIMARY KEY, text TEXT NOT NULL)');

switch ($_SERVER['REQUEST_METHOD'] . ' ' . $_SERVER['DOCUMENT_URI']) {
    case 'GET /':
    case 'GET /notes':
        reply(200, $db->query('SELECT text FROM notes ORDER BY id')->fetchAll(PDO::FETCH_COLUMN));
    case 'POST /notes':
        if (!is_string($_POST['text'] ?? null)) {
            reply(400, ['error' => 'the field "text" is missing']);
        }
        $db->prepare('INSERT INTO notes (text) VALUES (?)')->execute([$_POST['text']]);
        reply(201, ['id' => (int) $db->lastInsertId()]);
    case 'GET /files':
        reply(200, array_map('basename', glob(UPLOADS . '/*')));
    case 'POST /files':
        $file = $_FILES['file'] ?? null;
        if (($file['error'] ?? null) !== UPLOAD_ERR_OK || !preg_match('/^\w[\w.-]*$/D', $file['name'])) {
            reply(400, ['error' => 'the field "file" must be a file with a simple name']);
        }
        if (!@move_uploaded_file($file['tmp_name'], UPLOADS . '/' . $file['name'])) {
            throw new RuntimeException('cannot write to ' . UPLOADS);
        }
        reply(201, ['name' => $file['name']]);
    default:
        reply(404, ['error' => 'no such page']);
}
