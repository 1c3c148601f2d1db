package e2e

import (
	"fmt"
	"net"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/bizra/bizra/test/kit/workload"
)

// Limits for the resources that a node may use for a crowd of clients.
const (
	crowd          = 10_000
	crowdPeers     = 2_500             // connect to the libp2p port and send nothing valid
	openFilesMax   = 1024 + 1536 + 256 // HTTP connections, inbound libp2p connections, and all other files
	crowdMemoryMax = 256 << 20         // bytes for all of them together
)

// TestLimits_TenThousandSockets opens ten thousand connections to one node that send half a request or nothing, and
// some to its libp2p port. An honest client's proofs must still be acknowledged, and the node's descriptors and memory
// must stay bounded.
func TestLimits_TenThousandSockets(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1})
	n := r.Voters[0]
	var record workload.Record
	agent := r.Agent("agent", &record, n)
	w, err := agent.Open(t.Context(), "crowded")
	if err != nil {
		t.Fatal(err)
	}

	before := procStatusBytes(t, n.Process().PID(), "VmRSS")
	at, err := url.Parse(n.Ready.HTTP)
	if err != nil {
		t.Fatal(err)
	}

	text, _, _ := strings.Cut(n.Ready.Address, "/p2p/")
	listens, err := multiaddr.NewMultiaddr(text)
	if err != nil {
		t.Fatal(err)
	}

	_, peers, err := manet.DialArgs(listens)
	if err != nil {
		t.Fatal(err)
	}

	says := []string{
		"", "POST /v1/pr", "GET / HTTP/1.1\r\nHost: localhost\r\n",
		"POST /v1/proofs HTTP/1.1\r\nHost: localhost\r\nContent-Length: 40000\r\n\r\n{",
	}
	var open []net.Conn
	defer func() {
		for _, c := range open {
			_ = c.Close()
		}
	}()

	join := func(to, text string) {
		t.Helper()
		c, err := net.DialTimeout("tcp", to, Patience)
		if err != nil {
			t.Fatalf("connection %d to %s: %v", len(open), to, err)
		}
		open = append(open, c)
		_, _ = c.Write([]byte(text)) // the node may have closed the connection
	}

	slowest := time.Duration(0)
	for i := range crowd {
		join(at.Host, says[i%len(says)])
		if i%(crowd/crowdPeers) == 0 {
			join(peers, says[i/10%len(says)])
		}
		if i%500 == 0 {
			began := time.Now()
			if _, err := w.Step(t.Context()); err != nil {
				t.Fatalf("with %d connections: %v", len(open), err)
			}
			slowest = max(slowest, time.Since(began))
		}
	}

	files, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", n.Process().PID()))
	if err != nil {
		t.Fatal(err)
	}

	after := procStatusBytes(t, n.Process().PID(), "VmRSS")
	t.Logf("with %d connections made, %d of %d proofs took at most %v; the node has %d files open and %d MiB more", len(open), record.Len(), crowd/500+2,
		slowest, len(files), (after-before)>>20)
	if len(files) > openFilesMax || after-before > crowdMemoryMax {
		t.Errorf("%d files open, at most %d; %d bytes more, at most %d",
			len(files), openFilesMax, after-before, crowdMemoryMax)
	}
	if len(open) < crowd+crowdPeers {
		t.Errorf("only %d connections were made: the test does not test", len(open))
	}
	checkVoters(t, r.Voters, record.Acked())
}

// TestLimits_IdleClientsLeaveFileDescriptors: the limit of open files is low, and clients connect without sending
// anything. They must not use up the files that the store and Raft's log need.
func TestLimits_IdleClientsLeaveFileDescriptors(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{
		Binary: wrapperScript(t, `ulimit -n 320; exec "$BIZRA" "$@"`),
		Voters: 1,
		Flags:  []string{"--snapshot-entries", "64"},
	})

	var record workload.Record
	agent := r.Agent("agent", &record, r.Voters...)
	address := strings.TrimPrefix(r.Voters[0].Ready.HTTP, "http://")
	for range 600 {
		c, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
	}

	stop := startLoad(t, "idle", 1, agent)
	awaitAcked(t, &record, 500)
	stop()
	r.Voters[0].Stop()
	r.Voters[0].Start()
	r.Voters[0].AwaitReady()
}
