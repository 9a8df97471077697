package ticketing

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

func TestTheReadmesProgramsReleaseAfterSIGTERM(t *testing.T) {
	slow(t)
	programs := regexp.MustCompile("(?s)```go\n(package main\n.*?)```").FindAllStringSubmatch(readme(t), -1)
	if len(programs) == 0 {
		t.Fatal("the README has no program")
	}
	s := startServer(t, nil)
	for _, found := range programs {
		path := buildWithEndlessWork(t, found[1])
		program := exec.CommandContext(testContext(t), path)
		// With one processor, the client can write a release only if the program waits for it.
		program.Env = append(os.Environ(), "TICKETING_URL="+s.url, "GOMAXPROCS=1")
		output, err := program.StdoutPipe()
		must(t, err)
		must(t, program.Start())
		_, err = bufio.NewReader(output).ReadString('\n')
		must(t, err)
		must(t, program.Process.Signal(syscall.SIGTERM))
		if err := program.Wait(); program.ProcessState.ExitCode() != 1 {
			t.Errorf("got %v, want exit code 1", err)
		}
		s.expectEmpty()
	}
}

func TestTheFirstExamplesFailIfTheirLockIsLost(t *testing.T) {
	slow(t)
	s := startServer(t, nil)
	for _, module := range []string{".", "gocronlock"} {
		source, err := os.ReadFile(filepath.Join(module, "examples/quickstart/main.go"))
		must(t, err)
		// The work succeeds after the loss, which a renewal finds at the latest.
		path := buildChanged(t, module, string(source), map[string]string{
			"return nil": "<-ticket.Done(); return nil",
			`, "")`:      fmt.Sprintf(`, "", ticketing.Lease(%d))`, 5*unit),
		})
		ctx := testContext(t)
		var stderr strings.Builder
		program := exec.CommandContext(ctx, path)
		program.Env, program.Stderr = append(os.Environ(), "TICKETING_URL="+s.url), &stderr
		output, err := program.StdoutPipe()
		must(t, err)
		must(t, program.Start())
		var token uint64
		_, err = fmt.Fscanf(output, "I hold orders/42 with token %d\n", &token)
		must(t, err)
		taken, err := s.dial().Adopt(ctx, formatReference(token, "orders/42"))
		must(t, err)
		must(t, taken.Release(ctx))
		if err := program.Wait(); program.ProcessState.ExitCode() != 1 || !strings.Contains(stderr.String(), "is lost") {
			t.Errorf("%s: got %v, want exit code 1 after a loss:\n%s", module, err, &stderr)
		}
		s.expectEmpty()
	}
}

// buildWithEndlessWork builds a program so that it works until its context ends, under a lease that
// outlasts the test. It returns the executable's path.
func buildWithEndlessWork(t *testing.T, source string) string {
	t.Helper()
	return buildChanged(t, ".", source, map[string]string{
		"return nil":    "<-ctx.Done(); return ctx.Err()",
		`Dial(ctx, "")`: fmt.Sprintf(`Dial(ctx, "", ticketing.Lease(%d))`, 2*patience),
	})
}

// buildChanged builds a program in a module after some replacements, and returns the executable's path.
func buildChanged(t *testing.T, module, source string, changes map[string]string) string {
	t.Helper()
	for old, changed := range changes {
		if strings.Count(source, old) != 1 {
			t.Fatalf("the program must have %q once:\n%s", old, source)
		}
		source = strings.Replace(source, old, changed, 1)
	}
	path := filepath.Join(t.TempDir(), "main")
	must(t, os.WriteFile(path+".go", []byte(source), 0o600))
	if output, err := exec.Command("go", "build", "-C", module, "-o", path, path+".go").CombinedOutput(); err != nil {
		t.Fatalf("the command failed: %v\n%s", err, output)
	}
	return path
}
