package ticketing

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// REQ-TICKET-REACH: a copy doesn't keep the ticket reachable, so its renewal would end.
func TestVetReportsACopyOfATicket(t *testing.T) {
	slow(t)
	file := filepath.Join(t.TempDir(), "keep.go")
	must(t, os.WriteFile(file, []byte(`package keep

import ticketing "github.com/ticketing-project/ticketing/clients/go"

var kept ticketing.Ticket

func Keep(ticket *ticketing.Ticket) { kept = *ticket }
`), 0o600))
	output, err := exec.Command("go", "vet", file).CombinedOutput()
	if err == nil || !strings.Contains(string(output), "assignment copies lock value to kept") {
		t.Fatalf("go vet did not report the copy: %v\n%s", err, output)
	}
}
