package ticketing

import (
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

const urlForms = "ticketing://host:port, ticketing://host:port,host:port, ticketings://host:port (TLS)" +
	" or ticketing+unix:///path"

const byteOrderMark = "\ufeff"

// endpoint is a server address: either a host and port, or a Unix socket path.
type endpoint struct {
	host string
	port uint16
	path string
}

// hasName reports whether the host has to be looked up.
func (e endpoint) hasName() bool {
	_, err := netip.ParseAddr(e.host)
	return e.host != "" && err != nil
}

func (e endpoint) String() string {
	if e.path != "" {
		return "unix:" + e.path
	}
	if strings.Contains(e.host, ":") {
		return "[" + e.host + "]:" + strconv.Itoa(int(e.port))
	}
	return e.host + ":" + strconv.Itoa(int(e.port))
}

// target is a parsed URL: the endpoints in order, and whether to use TLS.
type target struct {
	endpoints []endpoint
	tls       bool
}

// parseURL parses a server URL. Error messages omit any part of the URL that could be a password.
// If the scheme is unsupported, they show only the scheme, because a password could be anywhere in
// the rest of the URL.
func parseURL(text string) (target, error) {
	text = strings.TrimSpace(strings.TrimPrefix(strings.TrimSpace(text), byteOrderMark))
	scheme, rest, found := cutScheme(text)
	switch {
	case strings.IndexAny(text, "\"'`‘’“”") == 0:
		return target{}, invalid("the URL is in quotes: remove them")
	case !found:
		return target{}, invalid("the URL does not begin with a scheme: use %s", urlForms)
	case scheme != "ticketing" && scheme != "ticketings" && scheme != "ticketing+unix":
		return target{}, invalid("the URL begins with %s://: use %s", scheme, urlForms)
	case strings.ContainsAny(rest, "?#"):
		return target{}, invalid("the URL has a query or a fragment, which is not allowed: use %s", urlForms)
	case scheme == "ticketing+unix":
		return parseUnixPath(rest)
	case strings.Contains(rest, "@"):
		return target{}, invalid("the URL contains a user or password: pass the secret as option Secret" +
			" or in TICKETING_SECRET")
	}
	var endpoints []endpoint
	for at, part := range strings.Split(rest, ",") {
		part = strings.TrimSpace(part)
		if again, address, isRepeated := cutScheme(part); isRepeated && at > 0 {
			if again != scheme {
				return target{}, invalid("the URL mixes schemes: address %d must begin with %s:// like the first,"+
					" or have no scheme", at+1, scheme)
			}
			part = address
		}
		part = strings.TrimSpace(strings.TrimSuffix(part, "/"))
		if strings.Contains(part, "/") {
			return target{}, invalid("the URL has a path, which is not allowed: use %s", urlForms)
		}
		e, ok := parseAddress(part, wire.DefaultPort)
		if !ok {
			return target{}, wrongAddress(at+1, part)
		}
		if !slices.Contains(endpoints, e) {
			endpoints = append(endpoints, e)
		}
	}
	return target{endpoints: endpoints, tls: scheme == "ticketings"}, nil
}

// cutScheme returns the scheme in lower case, and the text after its "://".
func cutScheme(text string) (scheme, rest string, found bool) {
	scheme, rest, found = strings.Cut(text, "://")
	return strings.ToLower(scheme), rest, found && isHost(strings.ReplaceAll(scheme, "+", ""))
}

func wrongAddress(number int, part string) *Error {
	if part == "" {
		return invalid("address %d of the URL is empty", number)
	}
	if strings.ContainsFunc(part, unicode.IsSpace) {
		return invalid("address %d of the URL contains white space: separate addresses with commas", number)
	}
	named, hint := "", ""
	if host, _, _ := strings.Cut(part, ":"); isHost(host) {
		named = " (" + host + ")"
	}
	if strings.Count(part, ":") > 1 && part[0] != '[' {
		hint = " (IPv6 in brackets)"
	}
	return invalid("address %d of the URL%s is not host:port with a port from 1 to 65535%s", number, named, hint)
}

func parseUnixPath(rest string) (target, error) {
	if strings.IndexAny(rest, "~$") == 0 {
		return target{}, invalid("nothing expanded the %c in the URL: write the socket's full path", rest[0])
	}
	path, err := url.PathUnescape(rest)
	if err != nil || !strings.HasPrefix(path, "/") || path == "/" || strings.Contains(path, "\x00") {
		return target{}, invalid("the URL has no absolute path: use ticketing+unix:///path")
	}
	return target{endpoints: []endpoint{{path: path}}}, nil
}

// parseAddress parses `host:port` or `[v6]:port`. If defaultPort is 0, the port is required.
func parseAddress(text string, defaultPort uint16) (endpoint, bool) {
	host, portText, hasPort := strings.Cut(text, ":")
	if inside, isV6 := strings.CutPrefix(text, "["); isV6 {
		var after string
		host, after, hasPort = strings.Cut(inside, "]")
		if address, err := netip.ParseAddr(host); err != nil || !address.Is6() || !hasPort {
			return endpoint{}, false
		}
		portText, hasPort = strings.CutPrefix(after, ":")
		if !hasPort && after != "" {
			return endpoint{}, false
		}
	} else if !isHost(host) {
		return endpoint{}, false
	}
	if !hasPort {
		return endpoint{host: host, port: defaultPort}, defaultPort != 0
	}
	port, err := strconv.ParseUint(portText, 10, 16)
	if err != nil || port == 0 || len(portText) > 5 {
		return endpoint{}, false
	}
	return endpoint{host: host, port: uint16(port)}, true
}

func isHost(text string) bool {
	for at := range len(text) {
		c := text[at]
		if !('A' <= c && c <= 'Z' || 'a' <= c && c <= 'z' || '0' <= c && c <= '9' || strings.IndexByte("._-", c) >= 0) {
			return false
		}
	}
	return text != ""
}
