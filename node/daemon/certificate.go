package daemon

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/bizra/bizra/internal/netutil"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/internal/usertext"
)

// certificateFile is a TLS certificate that is read again when its file changes, so a new one needs no restart.
type certificateFile struct {
	cert, key string
	note      func(format string, args ...any) // for the operator

	mu      sync.Mutex
	current *tls.Certificate
	content []byte // of both files, when current was loaded; their times of modification may never change
	problem string // last reported reason why the latest files are not used
}

func (f *certificateFile) get(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	cert, err1 := readPEM(f.cert)
	key, err2 := readPEM(f.key)
	err := cmp.Or(err1, err2)
	content := slices.Concat(cert, key)
	if err == nil && (f.current == nil || !bytes.Equal(content, f.content)) {
		var fresh tls.Certificate
		// The key may be replaced a moment later. Until both files match, clients get the old certificate.
		fresh, err = tls.X509KeyPair(cert, key)
		if err == nil {
			f.current = &fresh
			f.content = content
			if until := fresh.Leaf.NotAfter; time.Now().After(until) {
				f.note("bizra: certificate %s expired on %s, so clients will reject it; replace the file",
					f.cert, until.Format(time.DateOnly))
			}
		}
	}

	if f.current == nil {
		return nil, fmt.Errorf("load TLS certificate: %w", err)
	}
	if err == nil {
		f.problem = ""
	} else if err.Error() != f.problem {
		f.problem = err.Error()
		f.note("bizra: using the previous TLS certificate until %s and %s match: %s", f.cert, f.key, f.problem)
	}

	return f.current, nil
}

// readPEM reads a certificate or its key. It refuses a pipe, which would block every handshake.
func readPEM(path string) ([]byte, error) {
	if info, err := os.Stat(path); err != nil {
		return nil, err
	} else if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a file", path)
	}
	content, err := os.ReadFile(path) //nolint:gosec // the operator chose the path
	return usertext.Decode(content), err
}

// checkOwnerCanRead returns an error if root is checking the configuration of another user's data directory, and that
// user cannot read a file. A child process tries it, because ACLs and parent directories count too.
func checkOwnerCanRead(dataDir, file string) error {
	var dir syscall.Stat_t
	if os.Geteuid() != 0 || syscall.Stat(dataDir, &dir) != nil || dir.Uid == 0 {
		return nil //nolint:nilerr // a missing directory has no owner yet
	}

	probe := exec.Command("test", "-r", file) //nolint:gosec,noctx // the operator chose the path; it returns at once
	probe.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: dir.Uid, Gid: dir.Gid}}
	if probe.Run() != nil {
		return fmt.Errorf("the owner of %s cannot read %s: give the file and its directory to that user's group, "+
			"and make them readable for it", dataDir, file)
	}
	return nil
}

// tlsConfig returns the TLS configuration of the HTTP API, or nil for plain HTTP. Plain HTTP is only for this machine,
// unless the operator allows more.
func (o *Options) tlsConfig() (*tls.Config, error) {
	f := &certificateFile{cert: o.tlsCert, key: o.tlsKey, note: o.Note}
	if f.cert != "" && f.key != "" {
		if strings.HasPrefix(o.http, "unix:") {
			return nil, usage.Errorf("--http %s: TLS is not supported on a Unix socket, which only this user "+
				"can connect to: remove --tls-cert and --tls-key",
				o.http)
		}
		_, err := f.get(nil)
		if err := cmp.Or(err, checkOwnerCanRead(o.dataDir, f.cert), checkOwnerCanRead(o.dataDir, f.key)); err != nil {
			return nil, usage.Errorf("--tls-cert, --tls-key: %w", err)
		}
		return &tls.Config{GetCertificate: f.get, MinVersion: tls.VersionTLS12, NextProtos: []string{"http/1.1"}}, nil
	}

	if f.cert != f.key {
		return nil, usage.Errorf("--tls-cert and --tls-key must be used together")
	}
	if !o.insecureHTTP && !netutil.IsLocal(o.http) {
		return nil, usage.Errorf("--http %s: without TLS, tokens and entries are exposed on the network: "+
			"set --tls-cert and --tls-key, or use --insecure-http behind a proxy or on a private network",
			o.http)
	}
	return nil, nil //nolint:nilnil // plain HTTP
}
