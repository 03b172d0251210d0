// The sibling of the filter. RULE is set when it is compiled.
#include <pthread.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

int rule(void) { return RULE; }

static void *fault(void *address) {
    *(volatile int *)address = 1;
    return NULL;
}

void fault_on_a_thread(void) {
    pthread_t thread;
    pthread_create(&thread, NULL, fault, NULL);
    pthread_join(thread, NULL);
}

void exit_in_a_child(void) {
    pid_t child = fork();
    if (child == 0) {
        exit(127);
    }
    waitpid(child, NULL, 0);
}
