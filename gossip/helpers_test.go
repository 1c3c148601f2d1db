package gossip

import (
	"bufio"
	"context"
	"encoding/binary"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/libp2p/go-libp2p-pubsub/pb"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sim/rpcwire"
	"github.com/bizra/bizra/test/kit/testnet"
)

// testFederation is a federation on a network in memory.
type testFederation struct {
	*testnet.Net
	t     *testing.T
	nodes map[string][]*node // by region; voters first

	mu     sync.Mutex
	copies map[link]map[string]int // of payloads, by link
}

type link struct{ from, to peer.ID }

type node struct {
	*testnet.Node
	w      *testFederation
	router *Router // nil for an attacker

	mu        sync.Mutex
	delivered []Message
	validated map[string]int // by payload
}

// runFederation runs a test in virtual time, with a federation whose nodes are neither started nor connected.
func runFederation(t *testing.T, regions, voters, replicas int, test func(t *testing.T, w *testFederation)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &testFederation{
			Net:    testnet.New(regions, voters, replicas),
			t:      t,
			nodes:  make(map[string][]*node),
			copies: make(map[link]map[string]int),
		}

		w.Tap = w.countCopies
		for region, nodes := range w.Nodes {
			for _, n := range nodes {
				w.nodes[region] = append(w.nodes[region], &node{Node: n, w: w, validated: make(map[string]int)})
			}
		}
		defer w.close()
		test(t, w)
	})
}

func (w *testFederation) close() {
	for _, n := range w.all() {
		if n.router != nil {
			_ = n.router.Close()
		}
	}
	w.Close()
}

// countCopies counts the copies of each payload on each link.
func (w *testFederation) countCopies(from, to peer.ID, proto protocol.ID, data []byte) {
	if proto != p2p.ProtocolGossip {
		return
	}

	rpc := rpcwire.Decode(data)
	if rpc == nil {
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	for _, m := range rpc.Publish {
		if payload, err := decodeFrame(m.GetData()); err == nil {
			l := link{from, to}
			if w.copies[l] == nil {
				w.copies[l] = make(map[string]int)
			}
			w.copies[l][string(payload)]++
		}
	}
}

// copiesBetween counts the copies of a payload between two regions: in total, and the most on one link.
func (w *testFederation) copiesBetween(payload, from, to string) (total int, most int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for l, byPayload := range w.copies {
		if w.RegionOf(l.from) == from && w.RegionOf(l.to) == to {
			total += byPayload[payload]
			most = max(most, byPayload[payload])
		}
	}
	return total, most
}

// validate returns the result that a payload of the form result:origin:text specifies, and counts the call.
func (n *node) validate(_ context.Context, _ Topic, payload []byte) Validation {
	n.mu.Lock()
	n.validated[string(payload)]++
	n.mu.Unlock()
	parts := strings.SplitN(string(payload), ":", 3)
	if len(parts) < 3 {
		return Validation{Result: Reject, Why: "it has not three parts"}
	}

	switch parts[0] {
	case "ok":
		return Validation{Result: Accept, Origin: parts[1]}
	case "kept":
		return Validation{Result: Accept, Origin: parts[1], Delivered: true}
	case "skip":
		return Validation{Result: Ignore, Origin: parts[1]}
	default:
		return Validation{Result: Reject, Origin: parts[1], Why: "it says so"}
	}
}

func (n *node) recordDelivery(m Message) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delivered = append(n.delivered, m)
}

func (n *node) messages() []Message {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.delivered)
}

func (n *node) receivedCount(payload string) (count int) {
	for _, m := range n.messages() {
		if string(m.Payload) == payload {
			count++
		}
	}
	return count
}

func (n *node) start(change ...func(*Config)) *Router {
	n.w.t.Helper()
	cfg := Config{
		Federation: n.w.Fed.Document.Name,
		Regions:    len(n.w.Fed.Document.Regions),
		Voter:      n.Voter,
		heartbeat:  time.Second,
		Logger:     testnet.DiscardLogger(),
	}

	for _, c := range change {
		c(&cfg)
	}

	r, err := New(n.Host, n.Access, cfg)
	if err != nil {
		n.w.t.Fatal(err)
	}

	for k := range numKinds {
		r.Handle(k, Handler{Validate: n.validate, Deliver: n.recordDelivery})
	}

	r.Start()
	n.router = r
	return r
}

// startAll starts and connects all nodes except those left out.
func (w *testFederation) startAll(leaveOut ...*node) {
	var out []*testnet.Node
	for _, n := range w.all() {
		if slices.Contains(leaveOut, n) {
			out = append(out, n.Node)
		} else {
			n.start()
		}
	}
	w.ConnectAll(out...)
	testnet.Advance(5 * time.Second)
}

func (w *testFederation) all() (list []*node) {
	for _, nodes := range w.nodes {
		list = append(list, nodes...)
	}
	return list
}

// disconnect closes this node's connections to another.
func (n *node) disconnect(other *node) {
	n.w.t.Helper()
	if err := n.Host.Network().ClosePeer(other.Host.ID()); err != nil {
		n.w.t.Fatal(err)
	}
	testnet.Advance(2 * testnet.Far)
}

// fillPeerTable replaces the router's peer records with peersMax others. It returns a function that removes one.
func (n *node) fillPeerTable() (freeOne func()) {
	peers := &n.router.peers
	peers.mu.Lock()
	defer peers.mu.Unlock()

	clear(peers.records)
	for i := range peersMax {
		n.router.touchRecord(peer.ID(strconv.Itoa(i)), time.Now())
	}

	return func() {
		peers.mu.Lock()
		defer peers.mu.Unlock()
		delete(peers.records, "0")
	}
}

// attacker is a node without a router, which sends arbitrary RPCs.
type attacker struct {
	t      *testing.T
	n      *node
	victim *node
	stream network.Stream
	sent   int // messages

	mu           sync.Mutex
	receivedRPCs []*pb.RPC
}

// startAttack connects this node to a victim and opens a gossip stream.
func (n *node) startAttack(victim *node) *attacker {
	n.w.t.Helper()
	r := &attacker{t: n.w.t, n: n, victim: victim}
	n.Host.SetStreamHandler(p2p.ProtocolGossip, r.readRPCs)
	n.w.Connect(n.Node, victim.Node)
	s, err := n.Host.NewStream(n.w.t.Context(), victim.Host.ID(), p2p.ProtocolGossip)
	if err != nil {
		n.w.t.Fatal(err)
	}

	r.stream = s
	testnet.Advance(2 * testnet.Far)
	return r
}

func (r *attacker) readRPCs(s network.Stream) {
	in := bufio.NewReader(s)
	for {
		size, err := binary.ReadUvarint(in)
		if err != nil || size > rpcBytesMax {
			return
		}

		body, rpc := make([]byte, size), new(pb.RPC)
		if _, err := io.ReadFull(in, body); err != nil || proto.Unmarshal(body, rpc) != nil {
			return
		}

		r.mu.Lock()
		r.receivedRPCs = append(r.receivedRPCs, rpc)
		r.mu.Unlock()
	}
}

func (r *attacker) send(rpc *pb.RPC) {
	r.t.Helper()
	write := rpcwire.Encode(rpc)
	_ = r.stream.SetWriteDeadline(time.Now().Add(time.Minute))
	if _, err := r.stream.Write(write); err != nil {
		r.t.Fatalf("the attack was cut off: %v", err)
	}
	r.sent += len(rpc.Publish)
}

func (r *attacker) subscribe(topics ...Topic) {
	rpc := &pb.RPC{}
	for _, t := range topics {
		rpc.Subscriptions = append(rpc.Subscriptions, &pb.RPC_SubOpts{
			Subscribe: proto.Bool(true),
			Topicid:   proto.String(r.topicName(t)),
		})
	}
	r.send(rpc)
}

func (r *attacker) topicName(t Topic) string { return t.fullName(r.n.w.Fed.Document.Name) }

func (r *attacker) message(t Topic, attempt uint8, payload string) *pb.Message {
	return Wire(r.n.w.Fed.Document.Name, t, attempt, []byte(payload))
}

func (r *attacker) publish(t Topic, payloads ...string) {
	rpc := &pb.RPC{}
	for _, p := range payloads {
		rpc.Publish = append(rpc.Publish, r.message(t, 0, p))
	}
	r.send(rpc)
}

// status returns the victim's assessment of the attacker.
func (r *attacker) status() PeerStatus { return r.victim.router.PeerStatus(r.n.Host.ID()) }

func mustGenerateKey(t *testing.T) *pci.PrivateKey {
	t.Helper()
	key, err := pci.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	return key
}

// sumMetric sums the samples of a metric. If label is set, only samples with that label value count.
func sumMetric(t *testing.T, reg *prometheus.Registry, name, label string) (sum float64) {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}

	for _, f := range families {
		if f.GetName() != name {
			continue
		}
		for _, m := range f.GetMetric() {
			for _, l := range m.GetLabel() {
				if l.GetValue() == label {
					sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
				}
			}
			if label == "" {
				sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
			}
		}
	}

	return sum
}

var certificates = Topic{Kind: Certificates}

func countValidated(n *node, prefix string) (distinct, times int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for payload, count := range n.validated {
		if strings.HasPrefix(payload, prefix) {
			distinct++
			times += count
		}
	}
	return distinct, times
}

func (w *testFederation) connectTo(hub *node, others ...*node) {
	for _, other := range others {
		w.Connect(other.Node, hub.Node)
	}
}
