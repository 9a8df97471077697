package ticketing

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"os"
	"regexp"
	"sync"

	"github.com/ticketing-project/ticketing/clients/go/internal/secretfile"
	"github.com/ticketing-project/ticketing/clients/go/internal/wire"
)

// tlsFiles holds the paths of PEM files. Any of them may be empty.
type tlsFiles struct {
	authority, certificate, key string
}

// credentials holds the secret and the TLS configuration. It reads their files again for each
// connection, and keeps the last good content of those that have become unusable.
type credentials struct {
	secretFile string // Empty if the secret comes from elsewhere.
	files      tlsFiles
	// secretSource is where the secret comes from, as an error says it.
	secretSource string

	mu     sync.Mutex
	secret string
	tls    *tls.Config // nil disables TLS.
	// pipes holds the content of pipes and devices, which can be read only once.
	pipes    map[string][]byte
	isLoaded bool

	isSecretFailing, isTLSFailing bool
}

// load reads the files for the first time.
func (c *credentials) load() error {
	c.secretFile = absolute(c.secretFile)
	c.files = tlsFiles{absolute(c.files.authority), absolute(c.files.certificate), absolute(c.files.key)}
	c.pipes = make(map[string][]byte)
	err := cmp.Or(c.readSecret(), c.readAuthorities(), c.readCertificate())
	c.isLoaded = true
	return err
}

// current returns what a new connection should use. It warns once about files that are unusable,
// until they are usable again.
func (c *credentials) current(log *logQueue) (secret string, config *tls.Config) {
	c.mu.Lock()
	defer c.mu.Unlock()
	report := func(what string, isFailing *bool, err error) {
		if fault, ok := errors.AsType[*Error](err); ok && !*isFailing {
			log.write(slog.LevelWarn, fault.text+"; the client keeps the "+what+" that it read last")
		}
		*isFailing = err != nil
	}
	report("secret", &c.isSecretFailing, c.readSecret())
	report("TLS files", &c.isTLSFailing, cmp.Or(c.readAuthorities(), c.readCertificate()))
	return c.secret, c.tls.Clone()
}

func (c *credentials) readSecret() error {
	if c.secretFile == "" {
		return nil
	}
	content, err := c.read("secret file", c.secretFile, wire.SecretFileBytesMax)
	if err != nil {
		return err
	}
	secret, err := secretfile.First(content)
	if err != nil {
		return unusable("secret file", c.secretFile, err)
	}
	c.secret = secret
	return nil
}

func (c *credentials) readAuthorities() error {
	if c.files.authority == "" {
		return nil
	}
	content, err := c.readPEM("CA file", c.files.authority)
	if err != nil {
		return err
	}
	trusted := x509.NewCertPool()
	if !trusted.AppendCertsFromPEM(content) {
		return unusable("CA file", c.files.authority, cmp.Or(pemFault(content), errors.New("it contains no certificate")))
	}
	c.tls.RootCAs = trusted
	return nil
}

func (c *credentials) readCertificate() error {
	if c.files.certificate == "" {
		return nil
	}
	certificate, err := c.readPEM("certificate file", c.files.certificate)
	if err != nil {
		return err
	}
	keyPath := cmp.Or(c.files.key, c.files.certificate)
	key, err := c.readPEM("key file", keyPath)
	if err != nil {
		return err
	}
	pair, err := tls.X509KeyPair(certificate, key)
	if err != nil {
		if fault := pemFault(certificate); fault != nil {
			return unusable("certificate file", c.files.certificate, fault)
		}
		if fault := pemFault(key); fault != nil {
			return unusable("key file", keyPath, fault)
		}
		return unusable("certificate file", c.files.certificate+" with the key file "+keyPath, err)
	}
	c.tls.Certificates = []tls.Certificate{pair}
	return nil
}

// pemFault explains why a file was refused, if the cause is the way in which it was saved.
func pemFault(content []byte) error {
	if regexp.MustCompile(`(?m)^[ \t]+-----(BEGIN|END) `).Match(content) {
		return errors.New("it is indented; remove the white space before each line")
	}
	if bytes.Contains(content, []byte("-----BEGIN TRUSTED CERTIFICATE-----")) {
		return errors.New("it has TRUSTED CERTIFICATE blocks, a format of OpenSSL that Go can't read;" +
			" convert each with `openssl x509 -in FILE`")
	}
	return nil
}

// readPEM returns a file's content, of which no block is skipped because of its encoding.
func (c *credentials) readPEM(purpose, path string) ([]byte, error) {
	content, err := c.read(purpose, path, wire.TlsFileBytesMax)
	if bytes.Contains(content, []byte{0}) {
		return nil, unusable(purpose, path, errors.New("it contains NUL; save the file as UTF-8 in PEM format"))
	}
	// If files were joined, each may have brought a mark.
	return bytes.ReplaceAll(content, []byte(byteOrderMark), []byte("\n")), err
}

func (c *credentials) read(purpose, path string, bytesMax int64) ([]byte, error) {
	if content, isPipe := c.pipes[path]; isPipe {
		return content, nil
	}
	info, err := os.Stat(path)
	if err != nil || info.Mode().IsRegular() {
		return readSettingFile(purpose, path, bytesMax)
	}
	if c.isLoaded { // Opening a pipe could block for ever.
		return nil, unusable(purpose, path, errors.New("it is no longer a regular file"))
	}
	content, err := readSettingFile(purpose, path, bytesMax)
	if err == nil {
		c.pipes[path] = content
	}
	return content, err
}
