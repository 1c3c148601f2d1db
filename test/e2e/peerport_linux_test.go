package e2e

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/core/record"
	"github.com/libp2p/go-libp2p/p2p/protocol/identify"
	identifypb "github.com/libp2p/go-libp2p/p2p/protocol/identify/pb"
	ma "github.com/multiformats/go-multiaddr"
	"google.golang.org/protobuf/proto"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/internal/procfs"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/netlab"
	"github.com/bizra/bizra/test/kit/workload"
)

// The addresses of these tests. Whoever dials one of them also comes from it; see [netlab.Isolate].
const (
	nodesAddress  = "10.0.0.1"
	clientAddress = "10.0.0.2"

	floodAddresses = 6 // as many as docs/security.md promises to withstand
	floodPause     = 2 * time.Second
)

// peerPort is a node's port, which can be dialed at any address.
type peerPort struct {
	node   *Node
	number int64
}

// openPeerPort makes a node listen on all addresses from its next start on, with TCP and QUIC.
func openPeerPort(n *Node) peerPort {
	port := peerPort{node: n, number: takePort(n.t)}
	n.listen = port.tcp("0.0.0.0")
	n.flags = []string{"--listen", port.quic("0.0.0.0"), "--announce", port.tcp(nodesAddress)}
	return port
}

func (p peerPort) tcp(ip string) string  { return fmt.Sprintf("/ip4/%s/tcp/%d", ip, p.number) }
func (p peerPort) quic(ip string) string { return fmt.Sprintf("/ip4/%s/udp/%d/quic-v1", ip, p.number) }

func (p peerPort) withID(t *testing.T, address string) string {
	return address + "/p2p/" + peerOf(t, p.node).String()
}

// flood loads ports until its test ends.
type flood struct {
	t       *testing.T
	workers sync.WaitGroup
	wanted  int64        // connections and streams that it tries to hold at once
	opened  atomic.Int64 // so far, including those that the node has then refused
}

// repeat calls step again and again, in a new goroutine.
func (f *flood) repeat(step func(ctx context.Context)) {
	ctx := f.t.Context()
	f.workers.Go(func() {
		for ctx.Err() == nil {
			step(ctx)
			_ = periodic.Sleep(ctx, periodic.Vary(floodPause)) // the loop checks the context
		}
	})
}

// hold keeps count connections or streams open, and replaces each one that the node ends.
func (f *flood) hold(count int, open func(ctx context.Context) (io.ReadCloser, error)) {
	f.wanted += int64(count)
	for range count {
		f.repeat(func(ctx context.Context) {
			held, err := open(ctx)
			if err != nil {
				return
			}
			defer held.Close()
			defer context.AfterFunc(ctx, func() { _ = held.Close() })()

			f.opened.Add(1)
			_, _ = io.Copy(io.Discard, held)
		})
	}
}

// stallHandshakes holds TCP connections that send nothing.
func (f *flood) stallHandshakes(port peerPort, ip string) {
	f.hold(100, func(ctx context.Context) (io.ReadCloser, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", fmt.Sprint(ip, ":", port.number))
	})
}

// stallStreams holds streams of two throwaway keys that never name a protocol. QUIC allows 256 on a connection.
func (f *flood) stallStreams(address string) {
	for range 2 {
		h, target := f.connect(newKey(f.t), address)
		f.hold(240, func(ctx context.Context) (io.ReadCloser, error) {
			return sendOneByte(h.Network().NewStream(network.WithNoDial(ctx, "see connect"), target))
		})
	}
}

// stallRequests holds as many streams of a protocol as one client may, whose requests never end.
func (f *flood) stallRequests(key *pci.PrivateKey, address string) {
	h, target := f.connect(key, address)
	for id, count := range map[protocol.ID]int{p2p.ProtocolHTTP: 64, p2p.ProtocolJoin: 32} {
		f.hold(count, func(ctx context.Context) (io.ReadCloser, error) {
			return sendOneByte(h.NewStream(network.WithNoDial(ctx, "see connect"), target, id))
		})
	}
}

// sendOneByte begins a message on a new stream, and never completes it.
func sendOneByte(s network.Stream, err error) (io.ReadCloser, error) {
	if err == nil {
		_, _ = s.Write([]byte{1}) // the node may have refused it already
	}
	return s, err
}

// connect returns a host that stays connected to a node through one address. Left to itself, libp2p would also dial
// the address that the node announces, and the flood would come from there.
func (f *flood) connect(key *pci.PrivateKey, address string) (host.Host, peer.ID) {
	h := check.Must(p2p.NewHost(p2p.Config{Key: key}))
	f.t.Cleanup(func() { _ = h.Close() })

	target := check.Must(p2p.ParseAddress(address))
	f.repeat(func(ctx context.Context) {
		h.Peerstore().ClearAddrs(target.ID)
		_ = h.Connect(network.WithForceDirectDial(ctx, "no backoff"), target) // the node may be restarting
	})
	return h, target.ID
}

// Three voters, whose certificates need a second region, are flooded from six addresses.
func TestPeerPort_ServesDuringFloods(t *testing.T) {
	if !netlab.Isolate(t, "-programs", builtPrograms(t).dir) {
		return
	}

	regions := newFederation(t, Options{Name: "lab"}, "a", "b")
	a, b := regions[0], regions[1]
	var ports []peerPort
	for _, voter := range slices.Concat(a.Voters, b.Voters) {
		port := openPeerPort(voter)
		if voter.r == a {
			ports = append(ports, port)
		}
	}
	startAll(a, b)

	var history workload.Record
	honest := a.Agent("honest", &history, a.Voters...)

	for _, c := range []struct {
		name  string
		start func(f *flood, port peerPort, ip string)
	}{
		{"handshakes", (*flood).stallHandshakes},
		{"streams over TCP", func(f *flood, p peerPort, ip string) { f.stallStreams(p.withID(f.t, p.tcp(ip))) }},
		{"streams over QUIC", func(f *flood, p peerPort, ip string) { f.stallStreams(p.withID(f.t, p.quic(ip))) }},
		{"requests of agents", func(f *flood, p peerPort, ip string) {
			for i := range 4 {
				id := fmt.Sprintf("flooder-%d-%s-%d", p.number, ip, i)
				key := a.Agent(id, &history, a.Voters...).Signer.Key.(*pci.PrivateKey)
				f.stallRequests(key, p.withID(f.t, p.tcp(ip)))
			}
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			before := countPortRefusals(t, ports[0].node)
			f := &flood{t: t}
			t.Cleanup(f.workers.Wait)
			for i := range floodAddresses {
				for _, port := range ports {
					c.start(f, port, fmt.Sprint("10.0.0.10", i))
				}
			}

			Await(t, "wait until the flood is at its height", func(context.Context) error {
				return errUnless(f.opened.Load() >= f.wanted)
			})
			checkServesDuringFlood(t, ports, honest)
			checkFloodReported(t, ports[0].node, before)

			restarted := a.Others(a.Leader())[0]
			restarted.Stop()
			restarted.Start()
			restarted.AwaitReady()
			awaitFinality(t, honest, workload.OpenStep("a", fmt.Sprint("s", history.Len())), Patience, nil)
		})
	}
}

func countPortRefusals(t *testing.T, n *Node) (count float64) {
	t.Helper()
	metrics := check.Must(fetch(t.Context(), n.Ready.HTTP+"/metrics"))
	_, value, _ := strings.Cut(string(metrics), "\nbizra_node_port_refusals_total ")
	if _, err := fmt.Sscan(value, &count); err != nil {
		t.Errorf("read the count of refusals: %v", err)
	}
	return count
}

// checkFloodReported checks that a node's metric has grown, and that its status and its log name a flooding address.
func checkFloodReported(t *testing.T, n *Node, refusalsBefore float64) {
	t.Helper()
	if refused := countPortRefusals(t, n) - refusalsBefore; refused < 100 {
		t.Fatalf("the flood has caused %v refusals, want at least 100", refused)
	}

	out, _, _ := n.r.Bizra("status", "--node", n.Ready.HTTP)
	finding := regexp.MustCompile(`under pressure.*fullest address is 10\.0\.0\.10\d\..*many clients.*flooding`)
	if !finding.MatchString(strings.Join(strings.Fields(out), " ")) {
		t.Errorf("the status does not report the flood:\n%s", out)
	}
	n.AwaitLog(0, "fullest_address=10.0.0.10")
}

// checkServesDuringFlood checks that each voter gets a proof attested, and serves a new client over TCP and QUIC.
func checkServesDuringFlood(t *testing.T, ports []peerPort, honest *workload.Agent) {
	t.Helper()
	for _, port := range ports {
		region := port.node.r
		agent := *honest
		agent.Client = port.node.Client()
		awaitFinality(t, &agent, workload.OpenStep(region.Name, fmt.Sprint("s", agent.Record.Len())), Patience, nil)

		for _, address := range []string{port.tcp(clientAddress), port.quic(clientAddress)} {
			_, says, code := region.Bizra("session", "open", fmt.Sprint("c", time.Now().UnixNano()),
				"--key", region.Dir+"/honest.key", "--node", port.withID(t, address))
			if code != 0 {
				t.Errorf("a command through %s exits with %d: %s", address, code, says)
			}
		}
	}

	invitation := invitationIn(operateAt(ports[0].node.r, ports[0].node,
		"invite", "agent", "--address", ports[0].withID(t, ports[0].tcp(clientAddress))))
	if err := joinAndSubmit(t.Context(), invitation, 1); err != nil {
		t.Errorf("a new agent fails: %v", err)
	}
}

// joinAndSubmit does what an invited agent does in a new container, with the SDK's default settings.
func joinAndSubmit(ctx context.Context, invitation string, proofs int) error {
	profile, err := connect.Join(ctx, check.Must(connect.ParseInvitation(invitation)), connect.JoinOptions{})
	if err != nil {
		return fmt.Errorf("join: %w", err)
	}

	conn, err := profile.Connect(connect.Options{FailFast: true})
	if err != nil {
		return err
	}
	defer conn.Close()

	agent := connect.Client{Region: check.Must(conn.Client(client.Config{})), Sender: profile.Sender()}
	for i := range proofs {
		if _, err := agent.Open(ctx, ""); err != nil {
			return fmt.Errorf("proof %d: %w", i+1, err)
		}
	}
	return nil
}

// announceAndLeave connects under a new key, responds to identify with addresses that take 300 KB once they are parsed,
// and leaves. It sends them in a signed record, which both libp2p's peerstore and GossipSub would keep.
func announceAndLeave(t *testing.T, n *Node) {
	key := check.Must(pci.GenerateKey())
	h := check.Must(p2p.NewHost(p2p.Config{Key: key}))
	defer h.Close()

	announced := peer.AddrInfo{ID: h.ID()}
	for i := range 18 {
		announced.Addrs = append(announced.Addrs, ma.StringCast(fmt.Sprint("/ip4/8.8.8.", i, "/tcp/80", strings.Repeat("/tls", 200))))
	}
	signed := check.Must(record.Seal(peer.PeerRecordFromAddrInfo(announced), p2p.HostKey(key)))
	message := check.Must(proto.Marshal(&identifypb.Identify{SignedPeerRecord: check.Must(signed.Marshal())}))

	consumed := make(chan struct{})
	h.SetStreamHandler(identify.ID, func(s network.Stream) {
		defer close(consumed)
		_, _ = s.Write(append(binary.AppendUvarint(nil, uint64(len(message))), message...))
		_ = s.CloseWrite()
		_, _ = io.Copy(io.Discard, s) // the node closes the stream after it has processed the message
	})

	check.NoError(t, h.Connect(t.Context(), check.Must(p2p.ParseAddress(n.Ready.Address))))
	<-consumed
}

func TestPeerPort_ForgetsThrowawayKeys(t *testing.T) {
	t.Parallel()
	const keys, growthMax = 1000, 150 << 20

	voter := Bootstrap(t, Options{Voters: 1}).Voters[0]
	memory := func() int64 { return procfs.Bytes(fmt.Sprintf("%d/status", voter.Process().PID()), "RssAnon") }
	before := memory()
	for range keys {
		announceAndLeave(t, voter)
	}

	grown := memory() - before
	t.Logf("%d keys have added %d MiB to %d MiB", keys, grown>>20, before>>20)
	if before == 0 || grown > growthMax {
		t.Errorf("the node has grown from %d by %d bytes, want at most %d", before, grown, growthMax)
	}
}

// The agents of a Kubernetes node share its address. One voter has no other to take its load.
func TestPeerPort_AdmitsCrowdBehindOneAddress(t *testing.T) {
	if !netlab.Isolate(t, "-programs", builtPrograms(t).dir) {
		return
	}
	const agents, proofs = 200, 3

	r := New(t, Options{Voters: 1})
	voter := r.Voters[0]
	port := openPeerPort(voter)
	startAll(r)
	invitation := invitationIn(operateAt(r, voter, "invite", "agent", "--name", "pods", "--reusable"))
	before := ledgerSize(t, voter)

	began := time.Now()
	var crowd sync.WaitGroup
	for i := range agents {
		crowd.Go(func() {
			if err := joinAndSubmit(t.Context(), invitation, proofs); err != nil {
				t.Errorf("agent %d: %v", i, err)
			}
		})
	}
	defer crowd.Wait()

	// A node joins from the same address meanwhile.
	node := startJoin(t, t.TempDir(), port.withID(t, port.tcp(nodesAddress)))
	operateAt(r, voter, "access", "accept", node.await(acceptLine), "--yes")
	node.awaitReadReplica()

	crowd.Wait()
	t.Logf("%d agents took %v and caused %v refusals", agents, time.Since(began), countPortRefusals(t, voter))
	if added, want := ledgerSize(t, voter)-before, int64(agents*(1+proofs)); added < want {
		t.Errorf("the ledger grew by %d entries, want at least %d", added, want)
	}
}
