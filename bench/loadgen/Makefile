# Builds the load generator with nothing but a compiler for C23 and the C library.
CC = gcc
CFLAGS = -O2 -g
WARNINGS = -std=c23 -D_DEFAULT_SOURCE -Wall -Wextra -Werror
HEADERS = $(wildcard *.h)
SOURCES = $(filter-out digest.c mirror.c slowsync.c, $(wildcard *.c))
OBJECTS = $(SOURCES:.c=.o)

all: loadgen digest mirror slowsync

loadgen: $(OBJECTS)
	$(CC) $(CFLAGS) $(LDFLAGS) -o $@ $(OBJECTS) -lm

# Prints digests of its arguments, so that tests can compare them with another implementation.
digest: digest.o sha256.o
	$(CC) $(CFLAGS) $(LDFLAGS) -o $@ digest.o sha256.o

# Answers at once and keeps no locks: shows how fast the generator itself is.
mirror: mirror.o failure.o sha256.o
	$(CC) $(CFLAGS) $(LDFLAGS) -o $@ mirror.o failure.o sha256.o

# Runs a program whose syncs take longer.
slowsync: slowsync.o
	$(CC) $(CFLAGS) $(LDFLAGS) -o $@ slowsync.o

%.o: %.c $(HEADERS)
	$(CC) $(CFLAGS) $(WARNINGS) -c -o $@ $<

clean:
	rm -f loadgen digest mirror slowsync *.o

.PHONY: all clean
