package doctor

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"math"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/internal/filelimit"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestChecker_AdvisesRecoveryAfterLostEntries(t *testing.T) {
	dir := fsmtest.New(4, 1).DataDir(t, "a", 0)
	wantAdvice := func(want string) {
		t.Helper()
		doctor := &checker{}
		err := doctor.checkLocalNode(t.Context(), &node.Config{DataDir: dir})
		if last := doctor.findings[len(doctor.findings)-1]; err != nil || !strings.Contains(last.Advice, want) {
			t.Errorf("the last finding is %+v, %v; want the advice %q", last, err, want)
		}
	}

	wantAdvice("Start the node")
	if err := os.WriteFile(filepath.Join(dir, datadir.FileLost), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	wantAdvice("bizra region recover")
}

// TestChecker_ReportsTLSCertificateValidity checks certificates that have expired or will expire soon.
func TestChecker_ReportsTLSCertificateValidity(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Now()
	for name, c := range map[string]struct {
		from, until time.Time
		err         error
		state       wire.Severity
		says        string
	}{
		"good":         {now.Add(-day), now.Add(90 * day), nil, wire.SeverityOK, "valid until"},
		"ends soon":    {now.Add(-day), now.Add(certificateSoon - time.Hour), nil, wire.SeverityWarning, "valid until"},
		"expired":      {now.Add(-9 * day), now.Add(-day), nil, wire.SeverityFault, "expired on"},
		"begins later": {now.Add(day), now.Add(90 * day), nil, wire.SeverityFault, "not valid before"},
		"unreadable":   {now, now, errors.New("open tls.key: permission denied"), wire.SeverityFault, "permission denied"},
	} {
		doctor := &checker{}
		doctor.checkCertificate(&tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			return &tls.Certificate{Leaf: &x509.Certificate{NotBefore: c.from, NotAfter: c.until}}, c.err
		}})
		if len(doctor.findings) != 1 {
			t.Fatalf("%s: %+v, want one finding", name, doctor.findings)
		}

		f := doctor.findings[0]
		if f.Severity != c.state || !strings.Contains(f.Text, c.says) || (f.Advice == "") != (c.state == wire.SeverityOK) {
			t.Errorf("%s: %+v, want %s, %q, and what to do", name, f, c.state, c.says)
		}
	}
}

func TestChecker_ReportsFullOrUnusableDisk(t *testing.T) {
	for code, dir := range map[string]string{"disk-full": t.TempDir(), "disk-unusable": filepath.Join(t.TempDir(), "gone")} {
		cfg := &node.Config{DataDir: dir}
		cfg.Raft.DiskFreeMin = math.MaxInt64
		var c checker
		c.checkDisk(cfg)
		wantFinding(t, c.findings, code, wire.SeverityFault)
	}
}

func TestChecker_ReportsPortInUse(t *testing.T) {
	check.E2E(t)

	taken := check.Must(net.Listen("tcp", "127.0.0.1:0"))
	defer taken.Close()

	var c checker
	c.checkPorts(&node.Config{Listen: []string{"/ip4/127.0.0.1/tcp/0"}, HTTP: taken.Addr().String()})
	wantFinding(t, c.findings, "port-in-use", wire.SeverityFault)
}

func TestChecker_ReportsRunningNodeWithoutSocket(t *testing.T) {
	check.E2E(t)

	dir := check.Must(datadir.Lock(fsmtest.New(1, 1).DataDir(t, "a", 0)))
	defer func() { check.NoError(t, dir.Unlock()) }()

	var c checker
	check.NoError(t, c.checkLocalNode(t.Context(), &node.Config{DataDir: dir.Dir}))
	wantFinding(t, c.findings, "no-socket", wire.SeverityUnknown)
}

func wantFinding(t *testing.T, findings []wire.Finding, code string, severity wire.Severity) {
	t.Helper()
	if last := findings[len(findings)-1]; last.Code != code || last.Severity != severity || last.Advice == "" {
		t.Errorf("the last finding is %+v, want %s %s with advice", last, severity, code)
	}
}

func TestChecker_ReportsLowFileLimit(t *testing.T) {
	check.E2E(t)

	var usual syscall.Rlimit
	check.NoError(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &usual))
	defer func() { check.NoError(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &usual)) }()

	for limit, severity := range map[uint64]wire.Severity{filelimit.Min - 1: wire.SeverityFault, filelimit.Min: wire.SeverityWarning} {
		check.NoError(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: limit, Max: usual.Max}))
		var c checker
		c.checkOpenFileLimit()
		wantFinding(t, c.findings, "file-limit", severity)
	}
}
