// The program of each generated image. It prints lines `SUBJECT PROPERTY VALUE` about its process and the image's files.
// It is set-user-ID root, so that it can read all of them.
#define _GNU_SOURCE
#include <fcntl.h>
#include <ftw.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

static char buffer[65536];

static void print_escaped(const char *bytes, ssize_t length) {
    for (ssize_t at = 0; at < length; at++) {
        unsigned char byte = bytes[at];
        printf(byte > ' ' && byte < 127 && byte != '%' ? "%c" : "%%%02X", byte);
    }
}

static void print_text(const char *text) { print_escaped(text, strlen(text)); }

static void begin(const char *subject, const char *property) {
    putchar('\n');
    print_text(subject);
    putchar(' ');
    print_text(property);
    putchar(' ');
}

static void print_number(const char *subject, const char *property, const char *format, unsigned long number) {
    begin(subject, property);
    printf(format, number);
}

static unsigned long checksum(const char *path) {
    unsigned long sum = 1;
    int file = open(path, O_RDONLY);
    for (ssize_t length; (length = read(file, buffer, sizeof buffer)) > 0;)
        for (ssize_t at = 0; at < length; at++) sum = sum * 257 + (unsigned char)buffer[at];
    close(file);
    return sum;
}

static int print_file(const char *path, const struct stat *file, int kind, struct FTW *position) {
    static const char *const of_the_runtime[] = {"/bin", "/dev", "/etc", "/proc", "/run", "/sys", "/var", NULL};
    for (const char *const *name = of_the_runtime; *name; name++)
        if (strcmp(path, *name) == 0) return FTW_SKIP_SUBTREE;
    // Overlayfs lists a whiteout if only one layer has its directory.
    if (kind == FTW_NS) return FTW_CONTINUE;

    print_number(path, "mode", "%lo", file->st_mode);
    print_number(path, "uid", "%lu", file->st_uid);
    print_number(path, "gid", "%lu", file->st_gid);
    if (position->level == 0) return FTW_CONTINUE;

    begin(path, "time");
    printf("%ld.%09ld", file->st_mtim.tv_sec, file->st_mtim.tv_nsec);
    if (!S_ISDIR(file->st_mode)) print_number(path, "links", "%lu", file->st_nlink);
    if (file->st_rdev) print_number(path, "device", "%lx", file->st_rdev);
    if (S_ISREG(file->st_mode)) print_number(path, "content", "%lx", checksum(path));
    if (S_ISLNK(file->st_mode)) {
        begin(path, "target");
        print_escaped(buffer, readlink(path, buffer, sizeof buffer));
    }

    static char names[65536];
    ssize_t length = llistxattr(path, names, sizeof names);
    for (ssize_t at = 0; at < length; at += strlen(names + at) + 1) {
        begin(path, names + at);
        print_escaped(buffer, lgetxattr(path, names + at, buffer, sizeof buffer));
    }
    return FTW_CONTINUE;
}

static void print_process(char **arguments) {
    begin("process", "args");
    for (; *arguments; arguments++) {
        print_text(*arguments);
        putchar(',');
    }
    for (char **variable = environ; *variable; variable++) {
        size_t length = strcspn(*variable, "=");
        begin("env", strndup(*variable, length));
        print_text(*variable + length);
    }

    begin("process", "cwd");
    print_text(getcwd(buffer, sizeof buffer));
    print_number("process", "uid", "%lu", getuid());
    print_number("process", "gid", "%lu", getgid());

    static gid_t groups[NGROUPS_MAX];
    begin("process", "groups");
    for (int at = 0, count = getgroups(NGROUPS_MAX, groups); at < count; at++)
        if (at == 0 || groups[at] != groups[at - 1]) printf("%u,", groups[at]);
}

int main(int count, char **arguments) {
    if (count == 2 && strcmp(arguments[1], "pause") == 0) return pause();

    print_process(arguments);
    if (geteuid() != 0 || nftw("/", print_file, 16, FTW_PHYS | FTW_ACTIONRETVAL) != 0) return 1;
    puts("\nend");
    return 0;
}
