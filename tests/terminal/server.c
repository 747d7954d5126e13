// The only file of an image. Each port ends its connections in another way.
#include <netinet/in.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

enum { ECHO = 7000, COUNT, CLOSE_FIRST, RESET, END };

static long drain(int client, int echoes) {
    static char piece[1 << 16];
    long total = 0, length;
    while ((length = read(client, piece, sizeof piece)) > 0) {
        total += length;
        if (echoes && write(client, piece, length) != length) break;
    }
    return total;
}

static void serve(int client, int port) {
    struct linger at_once = {1, 0};
    char byte;
    switch (port) {
    case ECHO:
        drain(client, 1);
        break;
    case COUNT:
        dprintf(client, "%s %ld", getenv("VERSION"), drain(client, 0));
        break;
    case CLOSE_FIRST:
        dprintf(client, "go");
        shutdown(client, SHUT_WR);
        dprintf(STDOUT_FILENO, "read %ld after closing\n", drain(client, 0));
        break;
    case RESET:
        if (read(client, &byte, 1) == 1) setsockopt(client, SOL_SOCKET, SO_LINGER, &at_once, sizeof at_once);
    }
}

int main(void) {
    signal(SIGCHLD, SIG_IGN);
    signal(SIGTERM, _exit);
    for (int port = ECHO; port < END; port++) {
        struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(port)};
        int listener = socket(AF_INET, SOCK_STREAM, 0);
        if (bind(listener, (struct sockaddr *)&address, sizeof address) || listen(listener, 256)) return 1;
        if (fork()) continue;
        for (;;) {
            int client = accept(listener, NULL, NULL);
            if (!fork()) {
                serve(client, port);
                return 0;
            }
            close(client);
        }
    }
    pause();
}
