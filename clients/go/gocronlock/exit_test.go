package gocronlock

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	ticketing "github.com/ticketing-project/ticketing/clients/go"
)

func TestTheExampleReleasesBeforeItExits(t *testing.T) {
	program := filepath.Join(t.TempDir(), "instance")
	if output, err := exec.Command("go", "build", "-o", program, "./examples/instance").CombinedOutput(); err != nil {
		t.Fatalf("the command failed: %v\n%s", err, output)
	}
	for _, job := range []struct{ name, log, says string }{
		{"a job that runs", "output", "start "},
		{"a job that fails", "missing/output", "no such file"},
	} {
		t.Run(job.name, func(t *testing.T) {
			url, dir := startServer(t), t.TempDir()
			output, err := os.OpenFile(filepath.Join(dir, "output"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
			expect(t, err, nil)
			defer output.Close()
			instance := exec.CommandContext(t.Context(), program, "locker")
			instance.Env = append(os.Environ(), "TICKETING_URL="+url, "JOB_LOG="+filepath.Join(dir, job.log))
			instance.Stderr = output
			expect(t, instance.Start(), nil)
			eventually(t, "the job has begun", func() bool {
				text, _ := os.ReadFile(output.Name())
				return strings.Contains(string(text), job.says)
			})
			expect(t, instance.Process.Signal(syscall.SIGTERM), nil)
			expect(t, instance.Wait(), nil)
			if text, _ := os.ReadFile(output.Name()); strings.Contains(string(text), "unreleased") {
				t.Errorf("the example left a ticket to Close:\n%s", text)
			}

			client, err := ticketing.NewClient(url)
			expect(t, err, nil)
			defer client.Close()
			ticket, err := client.TryAcquire(t.Context(), "invoices")
			expect(t, err, nil)
			discard(ticket)
		})
	}
}
