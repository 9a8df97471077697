package secretfile

import (
	"cmp"
	"encoding/hex"
	"os"
	"strings"
	"testing"
)

// words gives, for causes in the shared cases, what the message must contain in their place.
var words = map[string]string{
	"empty": "no secret", "hash": "a comment or a secret", "length": "1 to 1024 bytes",
	"order": "a name or the secret", "twice": "the same name",
}

// REQ-URL-SECRETFILE
func TestSecretFilesMatchTheSharedVectors(t *testing.T) {
	text, err := os.ReadFile("../../../../spec/secret-files.txt")
	if err != nil {
		t.Fatal(err)
	}
	cases := 0
	for line := range strings.SplitSeq(string(text), "\n") {
		if line == "" || line[0] == '#' {
			continue
		}
		cases++
		fields := strings.Split(line, "\t")
		content, err := hex.DecodeString(strings.TrimPrefix(fields[1], "-"))
		if err != nil {
			t.Fatal(err)
		}
		secret, err := First(content)
		if fields[2] == "ok" || err == nil {
			if hex.EncodeToString([]byte(secret)) != fields[3] {
				t.Errorf("%s: got %q, %v, want %v", fields[0], secret, err, fields[2:])
			}
			continue
		}
		why := strings.ToLower(err.Error())
		hasLine := fields[3] == "0" || strings.HasPrefix(why, "line "+fields[3]+":")
		if !hasLine || !strings.Contains(why, cmp.Or(words[fields[4]], fields[4])) || strings.Contains(why, "0123456789") {
			t.Errorf("%s: got error %v, want %s at line %s, without the secret", fields[0], err, fields[4], fields[3])
		}
	}
	if cases < 50 {
		t.Fatalf("got %d cases, want at least 50", cases)
	}
}
