// Package doctor diagnoses node problems and suggests fixes.
//
// [CheckLocal] checks a local node's data directory, disk, certificate and ports. [CheckRunning] checks whether a
// running node is making progress and, if not, looks for the cause. Unneeded connections are not reported as problems.
// [CheckScratch] precedes a scheduled audit. The package makes no repairs, and writes only lock files and a temporary
// file to measure disk latency.
package doctor

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/internal/filelimit"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/daemon"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	filesWanted     = 4096 // with fewer, a node accepts fewer HTTP connections
	syncs           = 32   // number of writes that are timed
	syncBytes       = 4 << 10
	syncSlow        = 20 * time.Millisecond // a proof waits for one sync on the leader and one on another voter
	certificateSoon = wire.ExpiryWarningPeriod
)

// CheckLocal checks the node that these options start on this machine, and then, if it is running, what [CheckRunning]
// checks.
func CheckLocal(ctx context.Context, given *daemon.Options) ([]wire.Finding, error) {
	c := new(checker)
	settled, err := given.Resolve()
	var cfg node.Config
	if err == nil {
		cfg, err = settled.Config()
	}
	if err != nil {
		c.fail("config", "options-invalid", err.Error(), "Fix the error and run the check again.")
		return c.findings, nil
	}

	c.pass("config", "valid")
	err = c.checkLocalNode(ctx, &cfg)
	return c.findings, err
}

// CheckRunning checks a running node and its region. The client must not be one for stale reads.
func CheckRunning(ctx context.Context, to *client.Client) []wire.Finding {
	c := new(checker)
	c.checkRunningNode(ctx, to)
	return c.findings
}

// checker collects the findings about one node.
type checker struct {
	findings []wire.Finding
}

// pass adds the finding of a check that has found nothing wrong.
func (c *checker) pass(subject, text string) { c.add(subject, "", wire.SeverityOK, text, "") }

func (c *checker) warn(subject, code, text, advice string) {
	c.add(subject, code, wire.SeverityWarning, text, advice)
}

func (c *checker) fail(subject, code, text, advice string) {
	c.add(subject, code, wire.SeverityFault, text, advice)
}

func (c *checker) add(subject, code string, severity wire.Severity, text, advice string) {
	c.findings = append(c.findings, wire.Finding{
		Code: code, Severity: severity, Subject: subject, Text: text, Advice: advice,
	})
}

func (c *checker) checkLocalNode(ctx context.Context, cfg *node.Config) error {
	if key, waits := datadir.Applicant(cfg.DataDir); waits {
		fingerprint := connect.Fingerprint(key)
		c.fail("node", "not-accepted", "waiting to be accepted as "+fingerprint,
			"An operator of the region must run `bizra access accept "+fingerprint+"`.")
		return nil
	}

	dir, err := datadir.Open(cfg.DataDir)
	if err != nil {
		c.fail("data-dir", "data-dir-unusable", err.Error(), "")
		return nil
	}

	if err := datadir.Rejection(cfg.DataDir); err != nil {
		c.fail("data-dir", "data-dir-rejected", err.Error(), "See docs/cluster/backup.md#a-node-stops-by-itself.")
		return nil
	}

	// The identity has the role with which the node began.
	role := dir.Identity.Role
	if dir.Votes() {
		role = datadir.RoleVoter
	}

	c.pass("data-dir", fmt.Sprintf("belongs to %s, %s of region %s", dir.Identity.Name, role, dir.Identity.Region))
	c.checkDisk(cfg)
	c.checkCertificate(cfg.TLS)
	running, err := datadir.InUse(cfg.DataDir)
	if err != nil {
		return err
	}
	if !running {
		c.checkOpenFileLimit()
		c.checkPorts(cfg)
		c.reportStopped(dir)
		return nil
	}

	// The node may run with another --http than these options have. Only the socket certainly belongs to this data
	// directory.
	socket, err := filepath.Abs(dir.Path(datadir.FileSocket))
	if err != nil {
		return err
	}
	if _, err := os.Lstat(socket); err != nil {
		c.add("node", "no-socket", wire.SeverityUnknown,
			"no socket in the data directory, so clocks, versions and connections were not checked",
			"Wait for the node to start, or check it with --node.")
		return nil
	}

	to, err := client.New(client.Config{URLs: []string{"unix://" + socket}, RetriesMax: -1})
	if err != nil {
		return err
	}
	defer to.Close()

	c.checkRunningNode(ctx, to)
	return nil
}

// reportStopped says what to do with a node that is not running.
func (c *checker) reportStopped(dir *datadir.DataDir) {
	if _, err := os.Stat(dir.Path(datadir.FileLost)); err == nil {
		c.fail("node", "entries-lost",
			"not running; it detected that its region has lost attested entries, so it would reject all proofs",
			"Stop all voters. Restore their latest disks, or run `bizra region recover --data-dir "+
				format.Shell(dir.Dir)+"`.")
		return
	}

	// Other errors are left to the node's start, which may repair the state, and to `bizra ledger audit`.
	if err := tryOpenState(dir); errors.Is(err, documents.ErrUnrelated) {
		c.fail("data-dir", "data-dir-unusable", dir.UnrelatedDocumentError(err).Error(), "")
		return
	}

	c.fail("node", "not-running", "not running, so clocks, versions and connections were not checked",
		"Start the node and run the check again.")
}

// tryOpenState opens a stopped node's state for reading, which compares its federation document with the ledger's.
func tryOpenState(dir *datadir.DataDir) (err error) {
	name := datadir.DirFollow
	if dir.Votes() {
		name = datadir.DirState
	}
	if _, err := os.Stat(dir.Path(name)); err != nil {
		return err
	}

	st, err := pebblestore.Open(dir.Path(name), pebblestore.Options{Series: fsm.Series(), ReadOnly: true})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, st.Close()) }()

	machine, err := fsm.Open(st, fsm.Config{Region: dir.Identity.Region, Own: dir.Document})
	if err != nil {
		return err
	}
	return machine.Close()
}

func (c *checker) checkOpenFileLimit() {
	switch n := filelimit.Limit(); {
	case n < filelimit.Min:
		c.fail("files", "file-limit", fmt.Sprintf("the open file limit is %d, but a "+
			"node requires %d", n, filelimit.Min),
			"Run `ulimit -n 65536`, or set LimitNOFILE in its systemd unit.")
	case n < filesWanted:
		c.warn("files", "file-limit", fmt.Sprintf("the open file limit is %d, which allows only a few "+
			"HTTP connections", n),
			"Run `ulimit -n 65536`, or set LimitNOFILE in its systemd unit.")
	default:
		c.pass("files", format.Number(int64(n))+" open files allowed")
	}
}

// checkDisk checks the free space and the time of a durable write.
func (c *checker) checkDisk(cfg *node.Config) {
	free, err := region.FreeSpace(cfg.DataDir)
	var took time.Duration
	if err == nil {
		took, err = measureSyncLatency(cfg.DataDir)
	}

	text := fmt.Sprintf("%s free, a synced write takes %v", format.Bytes(free.Bytes), took.Round(10*time.Microsecond))
	switch {
	case err != nil:
		c.fail("disk", "disk-unusable", err.Error(), "Check the disk and its permissions.")
	case free.Bytes < cfg.Raft.DiskFreeMin:
		c.fail("disk", "disk-full", text,
			"Free up disk space: with less than "+format.Bytes(cfg.Raft.DiskFreeMin)+
				", the node accepts only operators’ proofs while it is the leader.")
	case took > syncSlow:
		c.warn("disk", "disk-slow", text, "Use a faster disk. Every proof waits for a synced write on a "+
			"majority of voters.")
	default:
		c.pass("disk", text)
	}
}

// measureSyncLatency returns the median time of a small write with a sync.
func measureSyncLatency(dir string) (median time.Duration, err error) {
	f, err := os.CreateTemp(dir, "doctor-*.tmp")
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.Close(), os.Remove(f.Name())) }()

	took := make([]time.Duration, syncs)
	for i := range took {
		began := time.Now()
		if _, err := f.Write(make([]byte, syncBytes)); err != nil {
			return 0, err
		}
		if err := f.Sync(); err != nil {
			return 0, err
		}
		took[i] = time.Since(began)
	}

	slices.Sort(took)
	return took[len(took)/2], nil
}

// checkPorts checks whether a node that does not run could open its ports.
func (c *checker) checkPorts(cfg *node.Config) {
	listen := cfg.Listen
	if len(listen) == 0 {
		listen = daemon.ListenDefault(daemon.PortDefault)
	}

	key, err := pci.GenerateKey()
	if err == nil {
		h, hostErr := p2p.NewHost(p2p.Config{Key: key, Listen: listen})
		err = hostErr
		if err == nil {
			err = h.Close()
		}
	}

	if err == nil && cfg.HTTP != "" && !strings.HasPrefix(cfg.HTTP, "unix:") {
		l, listenErr := net.Listen("tcp", cfg.HTTP)
		err = listenErr
		if err == nil {
			err = l.Close()
		}
	}

	if err != nil {
		c.fail("ports", "port-in-use", err.Error(),
			"Stop the process that is using the port, or choose another port with --listen or --http.")
		return
	}
	c.pass("ports", "free")
}

// checkCertificate checks the certificate for HTTPS.
func (c *checker) checkCertificate(cfg *tls.Config) {
	if cfg == nil {
		return
	}

	cert, err := cfg.GetCertificate(nil)
	if err != nil {
		c.fail("certificate", "certificate-unusable", err.Error(), "Replace the files.")
		return
	}

	leaf := cert.Leaf
	left := time.Until(leaf.NotAfter)
	until := "valid until " + leaf.NotAfter.Format(time.DateOnly)
	const replace = "Replace the file. The node picks up the new certificate immediately."
	switch {
	case left < 0:
		c.fail("certificate", "expired", "expired on "+leaf.NotAfter.Format(time.DateOnly)+", so clients "+
			"will reject it",
			replace)
	case time.Now().Before(leaf.NotBefore):
		c.fail("certificate", "not-yet-valid", "not valid before "+leaf.NotBefore.Format(time.DateTime),
			"Correct this machine's clock or replace the certificate.")
	case left < certificateSoon:
		c.warn("certificate", "expires", until, replace)
	default:
		c.pass("certificate", until)
	}
}
