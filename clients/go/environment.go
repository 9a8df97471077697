package ticketing

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
)

// variable returns an environment variable without surrounding white space.
func variable(name string) string { return strings.TrimSpace(os.Getenv(name)) }

// absolute keeps a path's meaning if the program changes its directory.
func absolute(path string) string {
	if path == "" || filepath.IsAbs(path) {
		return path
	}
	if runtime.GOOS == "windows" {
		full, _ := filepath.Abs(path)
		return cmp.Or(full, path)
	}
	directory, err := os.Getwd()
	if err != nil {
		return path
	}
	// filepath.Abs would cancel ".." against the directory's name, which may be a symbolic link.
	return strings.TrimSuffix(directory, "/") + "/" + path
}

// readSettingFile returns the first bytesMax bytes of a file that a setting names.
func readSettingFile(purpose, path string, bytesMax int64) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, unusable(purpose, path, err)
	}
	defer file.Close()
	content, err := io.ReadAll(io.LimitReader(file, bytesMax+1))
	if err == nil && int64(len(content)) > bytesMax {
		err = fmt.Errorf("it is larger than %d MiB", bytesMax>>20)
	}
	if err != nil {
		return nil, unusable(purpose, path, err)
	}
	return content, nil
}

func unusable(purpose, path string, cause error) *Error {
	why := cause
	if withPath, ok := errors.AsType[*fs.PathError](cause); ok {
		why = withPath.Err
	}
	hint := ""
	if errors.Is(cause, fs.ErrNotExist) {
		hint = unexpandedHint(path)
	}
	return invalid("the %s %s can't be used: %v%s", purpose, path, why, hint).from(cause)
}

// unexpandedHint returns advice for a missing file, if its path has ~ or $HOME.
func unexpandedHint(path string) string {
	found := regexp.MustCompile(`(?:^|[/\\])(~|\$HOME|\$\{HOME\})([/\\].*|$)`).FindStringSubmatch(path)
	if found == nil {
		return ""
	}
	home := cmp.Or(variable("HOME"), "/home/USER")
	return "; nothing expanded " + found[1] + ", so write the full path, such as " + home + found[2]
}
