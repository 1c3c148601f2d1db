package voters

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testhosts"
)

// keysFixture is a region with one voter, and a node that becomes the second voter by an entry.
type keysFixture struct {
	fed      *fsmtest.Federation
	state    *testMachine
	operator *fsmtest.Sender // the region's operator
	node     *pci.PrivateKey
	entry    int64
	sender   peer.ID
	access   *p2p.Access
}

func newKeysFixture(t testing.TB) *keysFixture {
	t.Helper()
	k := &keysFixture{fed: fsmtest.New(2, 1, fsmtest.OpenRegistration), node: fsmtest.Key("new-node")}
	k.state, k.operator = newMachine(t, k.fed), k.fed.Operator("a", startMillis)
	k.entry = k.state.mustSubmit(t, k.operator.Sign(action.RegionVoter, voterChange(action.VoterAdd, k.node.Public(), "a-2"), ""))
	id := p2p.PeerID(k.fed.Nodes["a"][0].Public())
	k.sender = id
	k.access = p2p.NewAccess(p2p.AccessConfig{Region: "a"})
	if err := k.access.SetDocument(k.fed.Document); err != nil {
		t.Fatal(err)
	}
	return k
}

func (k *keysFixture) keys() RegionKeys { return RegionKeys{k.fed.LogKeys["a"], k.fed.Cosign["a"]} }

func (k *keysFixture) request() keysRequest {
	return keysRequest{
		Region:     "a",
		Document:   k.fed.Document.Digest(),
		LogSeed:    seedOf(k.keys().Log),
		CosignSeed: seedOf(k.keys().Cosign),
		Entry:      k.entry,
		Senders:    []string{k.sender.String()},
	}
}

func (k *keysFixture) newReceiver(history RaftHistory) *keyReceiver {
	return &keyReceiver{access: k.access, self: k.node.Public(), cfg: KeysConfig{
		Region:       "a",
		Read:         k.state.read,
		Entries:      k.state.Size,
		History:      func() (RaftHistory, error) { return history, nil },
		Own:          noKeys,
		Store:        func(RegionKeys) error { return nil },
		StartAsAdded: func(context.Context, []raft.ServerID) error { return nil },
		Logger:       slog.New(slog.DiscardHandler),
	}}
}

// The receiver must detect each fault.
func TestKeyReceiver_RejectsInvalidRequests(t *testing.T) {
	k := newKeysFixture(t)
	other := k.state.mustSubmit(t, k.operator.Sign(action.RegionVoter,
		voterChange(action.VoterAdd, fsmtest.Key("somebody else").Public(), "a-3"), ""))
	session := k.state.mustSubmit(t, k.fed.Agent("x", startMillis).Sign(action.SessionOpen, map[string]any{"region": "a", "session": "s"}, ""))
	for name, test := range map[string]struct {
		change func(r *keysRequest)
		cfg    func(c *KeysConfig)
		from   peer.ID
		signer string // signer of a request without keys; "": the region's log key
		want   string
	}{
		"another region":  {change: func(r *keysRequest) { r.Region = "b" }, want: `to region "a"`},
		"sender no voter": {from: "stranger", want: "is not a known voter of the region"},
		"sender not named": {
			change: func(r *keysRequest) { r.Senders = nil },
			want:   "does not list itself",
		},
		"too many voters": {
			change: func(r *keysRequest) { r.Senders = make([]string, keysSendersMax+1) },
			want:   "(limit ",
		},
		"a node that is not a voter": {
			change: func(r *keysRequest) { r.Senders = append(r.Senders, "x") },
			want:   `voter "x"`,
		},
		"another document": {
			change: func(r *keysRequest) { r.Document[0] ^= 1 },
			want:   "a different federation document",
		},
		"another log key":    {change: func(r *keysRequest) { r.LogSeed[0] ^= 1 }, want: "log key"},
		"another cosign key": {change: func(r *keysRequest) { r.CosignSeed[0] ^= 1 }, want: "cosign key"},
		"keys swapped": {
			change: func(r *keysRequest) { r.LogSeed, r.CosignSeed = r.CosignSeed, r.LogSeed },
			want:   "log key",
		},
		"an entry for another": {change: func(r *keysRequest) { r.Entry = other }, want: "specifies a different node"},
		"an entry of an agent": {
			change: func(r *keysRequest) { r.Entry = session },
			want:   "does not add a voter",
		},
		"the genesis entry": {change: func(r *keysRequest) { r.Entry = 0 }, want: "not an accepted proof"},
		"a negative entry":  {change: func(r *keysRequest) { r.Entry = -1 }, want: "invalid entry index"},
		"it has voted": {
			cfg:  func(c *KeysConfig) { c.History = func() (RaftHistory, error) { return RaftVoted, nil } },
			want: "under a new ID",
		},
		"unknown whether it has voted": {
			cfg:  func(c *KeysConfig) { c.History = func() (RaftHistory, error) { return RaftUnknown, nil } },
			want: "under a new ID",
		},
		"the data directory is unreadable": {
			cfg:  func(c *KeysConfig) { c.History = func() (RaftHistory, error) { return RaftNone, errors.New("EIO") } },
			want: "EIO",
		},
		"no keys, as an agent has them": {change: func(r *keysRequest) {
			r.LogSeed = seed{}
			r.CosignSeed = seed{}
		}, want: "copy the public key files"},
		"one key, as an agent has the other": {
			change: func(r *keysRequest) { r.CosignSeed = seed{} },
			want:   "copy the public key files",
		},
		"no keys, signed by a removed voter": {change: func(r *keysRequest) {
			r.LogSeed = seed{}
			r.CosignSeed = seed{}
		}, signer: "a-1", want: "is not signed by the region"},
		"no keys, for another entry": {change: func(r *keysRequest) {
			r.LogSeed, r.CosignSeed = seed{}, seed{}
			_ = r.sign(k.node.Public(), k.keys().Log)
			r.Entry = 1 << 40
		}, signer: "none", want: "is not signed by the region"},
		"its own agent has no keys": {change: func(r *keysRequest) { r.LogSeed = seed{} }, cfg: func(c *KeysConfig) {
			c.Own = func() (RegionKeys, error) { return RegionKeys{}, errors.New("no SSH agent is responding") }
		}, want: "no SSH agent is responding"},
		"keys cannot be stored": {
			cfg:  func(c *KeysConfig) { c.Store = func(RegionKeys) error { return errors.New("ENOSPC") } },
			want: "ENOSPC",
		},
	} {
		t.Run(name, func(t *testing.T) {
			receiver := k.newReceiver(RaftNone)
			request := k.request()
			from := k.sender
			started, stored := false, false
			receiver.cfg.Store = func(RegionKeys) error { stored = true; return nil }
			receiver.cfg.StartAsAdded = func(context.Context, []raft.ServerID) error { started = true; return nil }
			if test.cfg != nil {
				test.cfg(&receiver.cfg)
			}
			if test.change != nil {
				test.change(&request)
			}
			if test.from != "" {
				from = test.from
			}
			if !request.hasKeys() && test.signer != "none" {
				signer := k.keys().Log
				if test.signer != "" {
					signer = fsmtest.Key(test.signer)
				}
				if err := request.sign(k.node.Public(), signer); err != nil {
					t.Fatal(err)
				}
			}

			_, err := receiver.acceptKeys(t.Context(), from, &request)
			if err == nil || !strings.Contains(err.Error(), test.want) {
				t.Errorf("%v, want %q", err, test.want)
			}
			if started || stored {
				t.Errorf("started %v, stored %v all the same", started, stored)
			}
		})
	}
}

// sshAgentKey is a key that cannot be sent, like one in an SSH agent.
type sshAgentKey struct{ pci.Signer }

func TestKeyReceiver_AcceptsValidRequests(t *testing.T) {
	k := newKeysFixture(t)
	for name, test := range map[string]struct {
		history RaftHistory
		entry   int64
		read    bool
		start   bool
		own     bool // the sender's keys are in an SSH agent, and the receiver has its own copy
	}{
		"a new node":                       {RaftNone, k.entry, true, true, false},
		"a node with its own keys":         {RaftNone, k.entry, true, true, true},
		"a node that has no state":         {RaftNone, k.entry, false, true, false},
		"a node that has not followed yet": {RaftNone, k.entry + 100, true, true, false},
		"once more":                        {RaftAdded, k.entry, true, false, false},
	} {
		receiver, request := k.newReceiver(test.history), k.request()
		request.Entry = test.entry
		if !test.read {
			receiver.cfg.Entries = func() int64 { return 0 }
		}
		if test.own {
			request.LogSeed, request.CosignSeed = seedOf(sshAgentKey{k.keys().Log}), seedOf(sshAgentKey{k.keys().Cosign})
			receiver.cfg.Own = func() (RegionKeys, error) { return k.keys(), nil }
			if err := request.sign(k.node.Public(), k.keys().Log); err != nil {
				t.Fatal(err)
			}
		}

		var got RegionKeys
		var senders []raft.ServerID
		receiver.cfg.Store = func(keys RegionKeys) error { got = keys; return nil }
		receiver.cfg.StartAsAdded = func(_ context.Context, ids []raft.ServerID) error { senders = ids; return nil }
		response, err := receiver.acceptKeys(t.Context(), k.sender, &request)
		if err != nil || response.Started != test.start {
			t.Errorf("%s: take = %+v, %v; want Started %v", name, response, err, test.start)
			continue
		}
		if got.Log.Public() != k.keys().Log.Public() || got.Cosign.Public() != k.keys().Cosign.Public() {
			t.Errorf("%s: other keys were stored", name)
		}
		if test.start != (len(senders) == 1 && senders[0] == raft.ServerID(k.sender.String())) {
			t.Errorf("%s: started with the senders %v", name, senders)
		}
	}
}

// The sender must check the receiver before it sends secrets.
func TestKeySender_RejectsUnauthorizedReceiver(t *testing.T) {
	k := newKeysFixture(t)
	sender := &KeySender{Region: "a"}
	authorize := func(keys RegionKeys, node federation.Key) (r keysRequest, err error) {
		err = k.state.read(t.Context(), func(v StateView) error { return sender.authorizeReceiver(v, node, keys, &r) })
		return r, err
	}
	if r, err := authorize(k.keys(), k.node.Public()); err != nil || r.Entry != k.entry || r.Document != k.fed.Document.Digest() {
		t.Fatalf("for the node that the entry names: %+v, %v", r, err)
	}
	_, err := authorize(k.keys(), fsmtest.Key("stranger").Public())
	check.ErrorIs(t, err, ErrKeysRefused)
	_, err = authorize(k.keys(), k.fed.Nodes["a"][0].Public())
	check.ErrorIs(t, err, ErrKeysRefused) // a bootstrap voter has the keys already
	_, err = authorize(RegionKeys{k.fed.LogKeys["b"], k.fed.Cosign["b"]}, k.node.Public())
	check.ErrorIs(t, err, ErrKeysRefused)

	k.state.mustSubmit(t, k.operator.Sign(action.RegionVoter, voterChange(action.VoterRemove, k.node.Public(), ""), ""))
	_, err = authorize(k.keys(), k.node.Public())
	check.ErrorIs(t, err, ErrKeysRefused) // the voter was removed again
}

// forgedView returns an entry that no state machine would make.
type forgedView struct {
	StateView
	entry *entry.Entry
}

func (f forgedView) Entry(int64) (*entry.Entry, error) { return f.entry, nil }

func TestVerifyVoterEntry_RequiresOperatorSignedAddition(t *testing.T) {
	k := newKeysFixture(t)
	data := voterChange(action.VoterAdd, k.node.Public(), "a-2")
	entryOf := func(e *pci.Envelope, change ...func(*entry.Entry)) *entry.Entry {
		en := &entry.Entry{Kind: entry.KindProof, Region: "a", Index: 1, Envelope: e}
		for _, c := range change {
			c(en)
		}
		return en
	}

	operator := k.fed.Operator("a", startMillis)
	valid := operator.Sign(action.RegionVoter, data, "")
	badSignature, err := pci.Decode(bytes.Replace(valid.Canonical(), []byte(`"ihsan_score":1.0`), []byte(`"ihsan_score":0.98`), 1))
	if err != nil {
		t.Fatal(err)
	}

	for name, test := range map[string]struct {
		entry *entry.Entry
		ok    bool
	}{
		"operator": {entryOf(valid), true},
		"replace": {
			entryOf(operator.Sign(action.RegionVoter, voterChange(action.VoterReplace, k.node.Public(), "a-2"), "")),
			true,
		},
		"agent": {
			entryOf(k.fed.Agent("x", startMillis).Sign(action.RegionVoter, data, "")), false,
		},
		"operator of another region": {
			entryOf(k.fed.Operator("b", startMillis).Sign(action.RegionVoter, data, "")), false,
		},
		"bad signature": {entryOf(badSignature), false},
		"refused": {
			entryOf(valid, func(e *entry.Entry) { e.Outcome.Code = pci.RejectRoleViolation }), false,
		},
		"of another region": {entryOf(valid, func(e *entry.Entry) { e.Region = "b" }), false},
		"remove": {
			entryOf(operator.Sign(action.RegionVoter, voterChange(action.VoterRemove, k.node.Public(), ""), "")), false,
		},
		"another action": {entryOf(operator.Sign(action.AgentRegister, data, "")), false},
	} {
		err := k.state.read(t.Context(), func(v StateView) error {
			return verifyVoterEntry(forgedView{v, test.entry}, "a", k.node.Public(), 1)
		})
		if (err == nil) != test.ok || err != nil && !errors.Is(err, ErrKeysRefused) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestVerifyVoterEntry_RequiresValidCosignature(t *testing.T) {
	fed := fsmtest.New(1, 1, fsmtest.TwoOperators)
	state, node := newMachine(t, fed), fsmtest.Key("new-node").Public()

	for _, isForged := range []bool{false, true} {
		data := voterChange(action.VoterAdd, node, "a-2")
		cosigners := &federation.Cosigners{AtMillis: startMillis}
		check.NoError(t, fed.Document.Cosign("a", action.RegionVoter, data, cosigners, fsmtest.Key("a-bob")))
		if isForged {
			cosigners.Signatures[0].Signature[0] ^= 1
			check.NoError(t, fed.Document.Cosign("a", action.RegionVoter, data, cosigners)) // only encodes them again
		}

		proof := fed.Operator("a", startMillis).Sign(action.RegionVoter, data, "")
		err := state.read(t.Context(), func(v StateView) error {
			return verifyVoterEntry(forgedView{v, &entry.Entry{Kind: entry.KindProof, Region: "a", Envelope: proof}}, "a", node, 0)
		})
		if errors.Is(err, ErrKeysRefused) != isForged || (err == nil) == isForged {
			t.Errorf("forged: %t; got %v", isForged, err)
		}
	}
}

// A voter must send the keys only to the node that the entry names, and that node must accept them only from a voter.
func TestKeySender_TransfersOnlyFromVoterToAddedNode(t *testing.T) {
	check.E2E(t)

	net := testhosts.New(t, 1, 2) // a voter, the node that is to become one, and another read replica
	state := newMachine(t, net.Fed)
	voter := net.Nodes[0]
	added := net.Nodes[1]
	other := net.Nodes[2]
	state.mustSubmit(t, net.Fed.Operator("a", startMillis).Sign(action.RegionVoter, voterChange(action.VoterAdd, added.Key.Public(), "a-2"), ""))
	var logs bytes.Buffer
	var starts, stores atomic.Int32
	history := RaftNone
	server, err := ServeKeys(added.Host, added.Access, KeysConfig{
		Region: "a", Read: state.read, Entries: state.Size,
		History: func() (RaftHistory, error) { return history, nil }, Own: noKeys,
		Store: func(keys RegionKeys) error {
			stores.Add(1)
			return keys.checkAgainst(net.Fed.Document, "a")
		},
		StartAsAdded: func(context.Context, []raft.ServerID) error { starts.Add(1); history = RaftAdded; return nil },
		Logger:       slog.New(slog.NewTextHandler(&logs, &slog.HandlerOptions{Level: slog.LevelDebug})),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Close() })
	configuration := raft.Configuration{Servers: []raft.Server{{Suffrage: raft.Voter, ID: voter.RaftID()}}}
	sender := func(n *testhosts.Node) *KeySender {
		return &KeySender{
			Host: n.Host, Region: "a", Read: state.read, Keys: keysOf(net.Fed, "a"),
			Configuration: func() raft.Configuration { return configuration },
		}
	}

	check.ErrorIs(t, sender(other).SendKeys(t.Context(), added.Key.Public()), p2p.ErrCallRefused)
	if stores.Load() != 0 {
		t.Fatal("a read replica's keys were accepted")
	}

	for range 2 {
		if err := sender(voter).SendKeys(t.Context(), added.Key.Public()); err != nil {
			t.Fatal(err)
		}
	}

	if starts.Load() != 1 || stores.Load() != 2 {
		t.Errorf("started %d times, stored %d times", starts.Load(), stores.Load())
	}

	history = RaftVoted
	err = sender(voter).SendKeys(t.Context(), added.Key.Public())
	var remoteErr *p2p.RemoteError
	if !errors.As(err, &remoteErr) || !strings.Contains(remoteErr.Detail, "new ID") {
		t.Errorf("to a node that has voted: %v", err)
	}

	check.ErrorIs(t, sender(voter).SendKeys(t.Context(), other.Key.Public()), ErrKeysRefused)
	for _, k := range []*pci.PrivateKey{net.Fed.LogKeys["a"], net.Fed.Cosign["a"]} {
		s := k.Seed()
		if strings.Contains(logs.String(), fmt.Sprintf("%x", s)) || bytes.Contains(logs.Bytes(), s[:]) {
			t.Error("a key is in the log")
		}
	}
}

// Printing a request must not reveal its secrets. Only CBOR contains them.
func TestKeysRequest_RedactsSecrets(t *testing.T) {
	k := newKeysFixture(t)
	request := k.request()
	var text strings.Builder
	asJSON, err := json.Marshal(request)
	if err != nil {
		t.Fatal(err)
	}

	fmt.Fprintf(&text, "%v %+v %#v %x %s %d %v %s",
		request, request, request, request.LogSeed, request.CosignSeed, request.LogSeed, &request, asJSON)
	slog.New(slog.NewTextHandler(&text, nil)).Info("x", "request", request, "seed", request.LogSeed)
	slog.New(slog.NewJSONHandler(&text, nil)).Info("x", "request", request, "seed", request.LogSeed)
	for _, s := range []seed{request.LogSeed, request.CosignSeed} {
		raw := [32]byte(s)
		for _, form := range []string{
			fmt.Sprintf("%x", raw), fmt.Sprint(raw), strings.Trim(fmt.Sprint(raw), "[]"), string(raw[:]),
			strings.ReplaceAll(strings.Trim(fmt.Sprint(raw), "[]"), " ", ","),
		} {
			if strings.Contains(text.String(), form) {
				t.Errorf("a secret is in %s", text.String())
			}
		}
	}

	b, err := p2p.Marshal(&request)
	if err != nil {
		t.Fatal(err)
	}
	if len(b) > keysRequestBytesMax {
		t.Errorf("%d bytes", len(b))
	}

	var got keysRequest
	if err := p2p.Unmarshal(b, &got); err != nil || got.LogSeed != request.LogSeed {
		t.Errorf("the way by CBOR: %v", err)
	}

	got.wipe()
	if got.LogSeed != (seed{}) || got.CosignSeed != (seed{}) {
		t.Error("wiped, and still there")
	}
}

// The entry that adds a voter must stay valid after the region's operators have changed.
func TestVerifyVoterEntry_AcceptsFormerOperator(t *testing.T) {
	fed := fsmtest.New(1, 1, fsmtest.OpenRegistration)
	m, node := newMachine(t, fed), fsmtest.Key("new-node")
	op := fed.Operator("a", startMillis)
	index := m.mustSubmit(t, op.Sign(action.RegionVoter, voterChange(action.VoterAdd, node.Public(), "a-2"), ""))
	next := fed.Next(func(d *federation.Document) {
		d.Regions[0].Operators = []federation.Key{fsmtest.Key("fresh").Public()}
	})
	data := next.Adopts()
	entry.SetRemovals(data, []entry.Removal{{Operator: op.Key.Public()}})
	if r := m.apply(t, fsm.EncodeAdopt(startMillis, op.Sign(action.FederationAdopt, data, "").Canonical(), next.Document.Canonical()))[0].Receipts[0]; !r.Accepted() {
		t.Fatalf("refused: %s", r.Message())
	}

	err := m.read(t.Context(), func(v StateView) error { return verifyVoterEntry(v, "a", node.Public(), index) })
	if err != nil {
		t.Errorf("an entry of the operator of then: %v", err)
	}
}

func FuzzKeysRequest(f *testing.F) {
	k := newKeysFixture(f)
	valid := k.request()
	testhosts.Seed(f, &valid, &keysRequest{}, &keysRequest{
		Region:  "a",
		Entry:   -1,
		Senders: []string{"x", peer.ID("y").String()},
	})

	f.Fuzz(func(t *testing.T, b []byte) {
		var request keysRequest
		if p2p.Unmarshal(b, &request) != nil {
			return
		}
		receiver := k.newReceiver(RaftNone)
		if _, err := receiver.acceptKeys(t.Context(), k.sender, &request); err == nil {
			if request.LogSeed != seed(k.fed.LogKeys["a"].Seed()) || request.CosignSeed != seed(k.fed.Cosign["a"].Seed()) {
				t.Error("keys that are not the region's were taken")
			}
		}
	})
}
