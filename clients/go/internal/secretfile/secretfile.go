// Package secretfile parses the server's secret files, whose format spec/secret-files.txt defines.
package secretfile

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

const (
	longBytes = 16
	exactHint = ". To use a secret exactly as it is written, write `NAME:exact SECRET`"
)

var (
	lineEnds  = strings.NewReplacer("\r\n", "\n", "\r", "\n")
	skipped   = regexp.MustCompile(`^[ \t]*(#*|#.*[ \t].*)$`)
	validName = regexp.MustCompile(`^[A-Za-z0-9._-]{1,32}$`)
	invisible = regexp.MustCompile(`[\x01-\x1f\x7f-\xa0\xad\x{1680}\x{2000}-\x{200f}\x{2028}-\x{202f}` +
		`\x{205f}-\x{206f}\x{3000}\x{feff}]`)
	comment    = regexp.MustCompile(` #| // | ; `)
	assignment = regexp.MustCompile(`^(export |[^ ]* = |[^=]*([Ss][Ee][Cc][Rr][Ee][Tt]|[Tt][Oo][Kk][Ee][Nn])=|TICKETING_[^ =]*=)`)
	quoted     = regexp.MustCompile("^(\".*\"|'.*'|`.*`)$")
	curlyQuote = regexp.MustCompile(`^[\x{2018}-\x{201f}]`)
)

type entry struct {
	line int
	text string
}

// First returns the first secret in a file. Errors show nothing of the file's content.
func First(content []byte) (string, error) {
	entries, err := entriesOf(content)
	if err != nil {
		return "", err
	}
	first, names := "", map[string]bool{}
	for _, e := range entries {
		name, secret, fault := parse(e.text, len(entries) == 1)
		if fault == "" && names[name] {
			fault = "an earlier line has the same name, or has no name either"
		}
		if fault != "" {
			return "", fmt.Errorf("line %d: %s", e.line, fault)
		}
		first, names[name] = cmp.Or(first, secret), true
	}
	return first, nil
}

// entriesOf returns the lines that are neither blank nor comments.
func entriesOf(content []byte) ([]entry, error) {
	if !utf8.Valid(content) {
		return nil, errors.New("it is not valid UTF-8; save the file as UTF-8")
	}
	text := strings.TrimPrefix(string(content), "\ufeff")
	var entries []entry
	for at, line := range strings.Split(lineEnds.Replace(text), "\n") {
		if strings.Contains(line, "\x00") {
			return nil, fmt.Errorf("line %d: it contains NUL; save the file as UTF-8", at+1)
		}
		if !skipped.MatchString(line) {
			entries = append(entries, entry{at + 1, strings.TrimLeft(line, " ")})
		}
	}
	if len(entries) == 0 {
		return nil, errors.New("it contains no secret")
	}
	return entries, nil
}

func parse(text string, isAlone bool) (name, secret, fault string) {
	name, secret, hasSpace := strings.Cut(text, " ")
	name, isExact := strings.CutSuffix(name, ":exact")
	if !isExact {
		if !hasSpace {
			name, secret = "default", text
		}
		if fault := ambiguity(text, secret, isAlone); fault != "" {
			return "", "", fault + exactHint
		}
	}
	switch {
	case !validName.MatchString(name):
		fault = "the first word must be a name of 1 to 32 characters (A-Z a-z 0-9 . _ -)"
	case secret == "" || len(secret) > wire.SecretBytesMax:
		fault = fmt.Sprintf("a secret must have 1 to %d bytes", wire.SecretBytesMax)
	case !isExact && len(name) >= longBytes && (len(secret) < longBytes || strings.Contains(secret, " ")):
		fault = "the first word could be a name or the secret" + exactHint
	}
	return name, secret, fault
}

// ambiguity returns why an entry could mean two secrets, or "" if it can't.
func ambiguity(text, secret string, isAlone bool) string {
	switch {
	case strings.HasPrefix(text, "#") && !isAlone:
		return "it could be a comment or a secret; for a comment, put a space after the #"
	case strings.Contains(text, "\t"):
		return "it contains a tab; put one space between the name and the secret"
	case invisible.MatchString(text):
		return "it contains an invisible character, such as a no-break space"
	case strings.HasSuffix(text, " ") || strings.HasPrefix(secret, " "):
		return "there is an extra space before or after the secret"
	case comment.MatchString(text):
		return "it seems to end with a comment; put the comment on a line of its own"
	case assignment.MatchString(text):
		return "it looks like the assignment of a variable; write only the secret"
	case quoted.MatchString(text) || quoted.MatchString(secret) || curlyQuote.MatchString(secret):
		return "the secret is in quotes"
	}
	return ""
}
