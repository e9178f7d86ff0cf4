// A vDSO whose wall clock is shifted by the seconds in OFFSET_FILE. clock.py adds it to a program as a segment.
// It runs before the C library, without relocations and without writable data.
#include <elf.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/timex.h>
#include <time.h>

typedef int (*clock_function)(clockid_t, struct timespec *);

struct state {
    clock_function kernel_clock;
    const volatile long *offset;
};

// An address that neither programs nor the kernel's own choices come near.
#define STATE ((struct state *)0x100000000000)

extern const char __ehdr_start[] __attribute__((visibility("hidden")));

static long system_call(long number, long a, long b, long c, long d, long e) {
    register long r10 __asm__("r10") = d, r8 __asm__("r8") = e, r9 __asm__("r9") = 0;
    __asm__ volatile("syscall" : "+a"(number) : "D"(a), "S"(b), "d"(c), "r"(r10), "r"(r8), "r"(r9) : "rcx", "r11", "memory");
    return number;
}

int __vdso_clock_gettime(clockid_t clock, struct timespec *time) {
    int error = STATE->kernel_clock(clock, time);
    if (!error && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE))
        time->tv_sec += *STATE->offset;
    return error;
}

// A node trusts a clock that the kernel calls synchronised, as it does on a machine with NTP. Children inherit the filter.
static void hide_synchronisation(void) {
    struct timex query;
    query.modes = 0;
    if (system_call(SYS_adjtimex, (long)&query, 0, 0, 0, 0) < 0)
        return;

    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_adjtimex, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ, SYS_clock_adjtime, 1, 0),
        BPF_STMT(BPF_RET, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET, SECCOMP_RET_ERRNO | EPERM),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    system_call(SYS_seccomp, SECCOMP_SET_MODE_FILTER, 0, (long)&filter, 0, 0);
}

// Replaces the kernel's vDSO in the auxiliary vector, and returns the program's own entry point.
__attribute__((used)) static const char *install(long *stack) {
    const char *entry = __ehdr_start - ENTRY_DISTANCE;
    long file = system_call(SYS_open, (long)OFFSET_FILE, O_RDONLY, 0, 0, 0);
    if (file < 0)
        return entry; // The program does not run on a board.

    system_call(SYS_mmap, (long)STATE, sizeof *STATE, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED, -1);
    STATE->offset = (long *)system_call(SYS_mmap, 0, sizeof(long), PROT_READ, MAP_SHARED, file);
    system_call(SYS_close, file, 0, 0, 0, 0);
    hide_synchronisation();

    // The stack has the number of arguments, then arguments, environment and auxiliary vector, each ended by a zero.
    long *word = stack + stack[0] + 2;
    while (*word++) {}
    for (; word[0] != AT_NULL; word += 2) {
        if (word[0] == AT_SYSINFO_EHDR) {
            STATE->kernel_clock = (clock_function)(word[1] + KERNEL_CLOCK_OFFSET);
            word[1] = (long)__ehdr_start;
        }
    }
    return entry;
}

__asm__(".text; .globl start; start: mov %rdx, %rbx; mov %rsp, %rdi; call install; mov %rbx, %rdx; jmp *%rax");
