package voters

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// Limits of the messages of [p2p.ProtocolKeys].
const (
	keysRequestBytesMax  = 4 << 10
	keysResponseBytesMax = 1 << 10
	keysSendersMax       = 2 * federation.VotersMax // old and new voters while they are replaced
	keysPeerIDBytesMax   = 128
	keysTimeout          = 15 * time.Second
	keysPerPeerPerSec    = 1
	keysPerPeerBurst     = 5
)

// ErrKeysRefused means that the region's keys were not sent or not accepted.
var ErrKeysRefused = errors.New("the region's keys were not transferred")

// RegionKeys are the keys of a region.
type RegionKeys struct {
	Log    pci.Signer // signs checkpoints
	Cosign pci.Signer // signs cosignatures
}

// checkAgainst returns an error unless the federation document lists the public halves of these keys for the region:
// the log key, which signs its own checkpoints, and the cosign key, which signs those of other regions.
func (k RegionKeys) checkAgainst(doc *federation.Document, region string) error {
	r, ok := doc.Region(region)
	if !ok {
		return fmt.Errorf("the federation document has no region %q", region)
	}
	if k.Log == nil || k.Cosign == nil {
		return errors.New("a key is missing")
	}
	if federation.Key(k.Log.Public()) != r.LogKey {
		return fmt.Errorf("the log key does not match the federation document for region %q", r.Name)
	}
	if federation.Key(k.Cosign.Public()) != r.CosignKey {
		return fmt.Errorf("the cosign key does not match the federation document for region %q", r.Name)
	}
	return nil
}

// seedOf returns the seed of a private key, or the zero seed if the key is outside this process, such as in an SSH
// agent.
func seedOf(key pci.Signer) seed {
	if private, ok := key.(*pci.PrivateKey); ok {
		return private.Seed()
	}
	return seed{}
}

// seed is an Ed25519 seed in a message. It is never printed.
type seed [32]byte

const redacted = "[secret]"

// Format implements fmt.Formatter, for every verb.
func (seed) Format(s fmt.State, _ rune) { _, _ = io.WriteString(s, redacted) }

// LogValue implements slog.LogValuer.
func (seed) LogValue() slog.Value { return slog.StringValue(redacted) }

// MarshalText keeps the seed out of JSON. CBOR does not use it.
func (seed) MarshalText() ([]byte, error) { return []byte(redacted), nil }

// keysRequest carries the region's keys from a voter to a new voter.
type keysRequest struct {
	Region     string   `cbor:"1,keyasint"`
	Document   [32]byte `cbor:"2,keyasint"` // digest of the sender's federation document
	LogSeed    seed     `cbor:"3,keyasint"` // zero if the key cannot be sent
	CosignSeed seed     `cbor:"4,keyasint"` // the same
	Entry      int64    `cbor:"5,keyasint"` // index of the ledger entry that makes the receiver a voter
	Senders    []string `cbor:"6,keyasint"` // peer IDs of the region's current voters
	// Signature is made with the region's log key if a key cannot be sent. Otherwise, the keys themselves prove that
	// the sender is a voter.
	Signature []byte `cbor:"7,keyasint,omitempty"`
}

// signedBytes returns the message that Signature covers in a request that cannot carry the region's private keys. It
// binds the request to its receiver, node.
func (r *keysRequest) signedBytes(node federation.Key) []byte {
	return fmt.Appendf(nil, "bizra-keys/v1\n%s\n%x\nentry %d\nto %v\nfrom %s\n",
		r.Region, r.Document, r.Entry, node, strings.Join(r.Senders, " "))
}

// sign signs a request to node with the region's log key, the key of its checkpoints. A request that cannot carry the
// private keys needs that to prove that its sender has them.
func (r *keysRequest) sign(node federation.Key, log pci.Signer) error {
	signature, err := log.Sign(r.signedBytes(node))
	r.Signature = signature[:]
	return err
}

// hasKeys reports whether the request carries both private keys.
func (r *keysRequest) hasKeys() bool { return r.LogSeed != (seed{}) && r.CosignSeed != (seed{}) }

// wipe zeroes the secrets in the request.
func (r *keysRequest) wipe() {
	r.LogSeed = seed{}
	r.CosignSeed = seed{}
}

type keysResponse struct {
	Started bool `cbor:"1,keyasint,omitempty"` // this call started Raft; false if an earlier one did
}

// verifyVoterEntry checks that the ledger entry at index is an accepted proof that adds node as a voter of the region,
// and that the region's operators signed it. Only such a node may get the region's private keys. It returns
// [ErrKeysRefused] if not, and another error if the state cannot be read.
func verifyVoterEntry(view StateView, regionName string, node federation.Key, index int64) error {
	refused := func(format string, args ...any) error {
		return fmt.Errorf("%w: ledger entry %d: %w", ErrKeysRefused, index, fmt.Errorf(format, args...))
	}
	change, err := view.Entry(index)
	if err != nil {
		return fmt.Errorf("read ledger entry %d: %w", index, err)
	}
	isProof := change.Kind == entry.KindProof && change.Envelope != nil
	if !isProof || change.Outcome.Code != pci.Success || change.Region != regionName {
		return refused("it is not an accepted proof of region %q", regionName)
	}

	field := func(name string) string { return change.Envelope.Payload.Data.At(name).String() }
	op := field("op")
	addsVoter := op == action.VoterAdd || op == action.VoterReplace
	if change.Envelope.Payload.Action != action.RegionVoter || !addsVoter {
		return refused("it does not add a voter")
	}
	if field("node") != node.String() {
		return refused("it specifies a different node")
	}

	// The federation document lists the operators. Use the one that was active at the entry, because they may have
	// changed since.
	doc, err := view.DocumentAt(index)
	if err != nil {
		return fmt.Errorf("read the federation document: %w", err)
	}
	if err := doc.CheckOperators(regionName, change.Envelope, nil); err != nil {
		return refused("%w", err)
	}
	if err := change.Envelope.Verify(); err != nil {
		return refused("%w", err)
	}
	return nil
}

// KeySender sends the region's keys to new voters. A key that is in an SSH agent cannot be sent: the new voter's data
// directory must have its public key file.
type KeySender struct {
	Host   host.Host
	Region string
	Read   Reader // linearizable
	Keys   func() (RegionKeys, error)
	// Configuration returns Raft's configuration. Its voters are sent to the new node.
	Configuration func() raft.Configuration
}

// SendKeys sends the private keys with which the region signs checkpoints to a new voter, which then starts Raft and
// waits to be added. The node must be a voter in the current state, by a ledger entry that an operator signed. The
// connection authenticates the node's key. It is safe to call SendKeys again.
func (k *KeySender) SendKeys(ctx context.Context, node federation.Key) error {
	ctx, cancel := context.WithTimeout(ctx, keysTimeout)
	defer cancel()

	to := p2p.PeerID(node)
	keys, err := k.Keys()
	if err != nil {
		return fmt.Errorf("%w: %w", ErrKeysRefused, err)
	}

	request := keysRequest{Region: k.Region, LogSeed: seedOf(keys.Log), CosignSeed: seedOf(keys.Cosign)}
	defer request.wipe()

	if err := k.Read(ctx, func(v StateView) error { return k.authorizeReceiver(v, node, keys, &request) }); err != nil {
		return fmt.Errorf("send the region's keys to %v: %w", to, err)
	}

	// The new voter has no Raft configuration yet, so tell it which voters may replicate to it.
	for _, id := range RaftVoters(k.Configuration()) {
		request.Senders = append(request.Senders, id.String())
	}

	// Keys in an SSH agent cannot be sent. Only a signature then proves to the receiver that this node has them.
	if !request.hasKeys() {
		if err := request.sign(node, keys.Log); err != nil {
			return fmt.Errorf("%w: %w", ErrKeysRefused, err)
		}
	}

	var response keysResponse
	if err := p2p.CallLimit(ctx, k.Host, to, p2p.ProtocolKeys, keysResponseBytesMax, &request, &response); err != nil {
		return fmt.Errorf("send the region's keys to %v: %w", to, err)
	}
	return nil
}

// authorizeReceiver returns an error unless node may receive the region's private keys: it must be a current voter by a
// valid ledger entry, and keys must be those in the active federation document. It sets the request's Document and
// Entry, so that the receiver can check both too.
func (k *KeySender) authorizeReceiver(v StateView, node federation.Key, keys RegionKeys, request *keysRequest) error {
	voters, err := v.Voters()
	if err != nil {
		return err
	}

	i := slices.IndexFunc(voters, func(w registry.Voter) bool { return w.NodeKey == node })
	if i < 0 {
		return fmt.Errorf("%w: the requester is not a current voter", ErrKeysRefused)
	}

	doc, err := v.Document()
	if err != nil {
		return err
	}
	if err := keys.checkAgainst(doc, k.Region); err != nil {
		return fmt.Errorf("%w: %w", ErrKeysRefused, err)
	}

	request.Document = doc.Digest()
	request.Entry = voters[i].Index
	return verifyVoterEntry(v, k.Region, node, voters[i].Index)
}

// RaftHistory says whether a node has taken part in Raft, according to its data directory.
type RaftHistory uint8

// Values of RaftHistory.
const (
	RaftNone    RaftHistory = iota // never: the node can be added
	RaftAdded                      // the node was added but has never voted
	RaftVoted                      // the node is or was a voter
	RaftUnknown                    // can't be determined
)

// KeysConfig configures [ServeKeys].
type KeysConfig struct {
	Region string
	// Read reads this node's state, possibly stale.
	Read Reader
	// Entries returns the number of entries in this node's ledger.
	Entries func() int64
	// History returns whether this node has taken part in Raft; see [Roster.History].
	History func() (RaftHistory, error)
	// Own opens the region's keys in this node's data directory. They are used in place of keys that cannot be sent. A
	// missing key is nil.
	Own func() (RegionKeys, error)
	// Store writes the keys to disk, readable only by the owner. Storing the same keys again must succeed.
	Store func(RegionKeys) error
	// StartAsAdded starts Raft, see [region.Region.StartAsAdded]. Its context ends with the call.
	StartAsAdded func(ctx context.Context, senders []raft.ServerID) error
	Logger       *slog.Logger
}

// keyReceiver accepts the region's keys from one sender at a time.
type keyReceiver struct {
	cfg    KeysConfig
	access *p2p.Access
	self   federation.Key
	mu     sync.Mutex // held while a request is processed
}

// ServeKeys accepts the region's private signing keys from a voter when this node becomes one, and then starts Raft. It
// never sends keys.
func ServeKeys(h host.Host, a *p2p.Access, cfg KeysConfig) (*p2p.Server, error) {
	self, err := p2p.NodeKey(h.ID())
	if err != nil {
		return nil, fmt.Errorf("keys: %w", err)
	}
	receiver := &keyReceiver{cfg: cfg, access: a, self: self}
	limits := p2p.Limits{
		RequestBytesMax:  keysRequestBytesMax,
		ResponseBytesMax: keysResponseBytesMax,
		ConcurrentMax:    8,
		PerPeerMax:       2,
		Timeout:          keysTimeout,
		PerPeerPerSecond: keysPerPeerPerSec,
		PerPeerBurst:     keysPerPeerBurst,
	}
	return p2p.Serve(h, a, p2p.ProtocolKeys, limits, receiver.handleRequest), nil
}

// handleRequest receives the region's private keys from a voter. It runs [keyReceiver.acceptKeys] for one request at a
// time, logs a rejection, and wipes the request's secrets afterward.
func (kr *keyReceiver) handleRequest(ctx context.Context, from peer.ID, request *keysRequest) (*keysResponse, error) {
	defer request.wipe()
	kr.mu.Lock()
	defer kr.mu.Unlock()
	response, err := kr.acceptKeys(ctx, from, request)
	if err != nil {
		kr.cfg.Logger.Warn("rejected the region's keys", "peer", from, "error", err)
		return nil, &p2p.RemoteError{Code: "refused", Detail: err.Error()}
	}
	return response, nil
}

// acceptKeys makes this node a new voter. It checks the sender of a request, the region's private keys in it, and the
// ledger entry that adds this node. It then stores the keys, and starts Raft unless an earlier request has done so. The
// caller must hold mu.
func (kr *keyReceiver) acceptKeys(ctx context.Context, from peer.ID, request *keysRequest) (*keysResponse, error) {
	senders, err := kr.checkSender(from, request)
	if err != nil {
		return nil, err
	}

	keys, err := kr.resolveKeys(request)
	if err != nil {
		return nil, err
	}
	if err := kr.checkKeys(keys, request); err != nil {
		return nil, err
	}
	if err := kr.checkVoterEntry(ctx, request.Entry); err != nil {
		return nil, err
	}

	history, err := kr.cfg.History()
	if err != nil {
		return nil, fmt.Errorf("read this node's data directory: %w", err)
	}

	// This node has voted in Raft before, or may have. A former voter must rejoin under a new ID
	// (docs/design/reasons.md#a-wiped-voter-must-be-replaced).
	if history != RaftNone && history != RaftAdded {
		return nil, errors.New("this node's data directory contains a Raft store that voted under this ID; " +
			"add the node under a new ID")
	}
	if err := kr.cfg.Store(keys); err != nil {
		return nil, fmt.Errorf("store the region's keys: %w", err)
	}
	if history == RaftAdded {
		return &keysResponse{}, nil // a repeated request: Raft is already running
	}
	if err := kr.cfg.StartAsAdded(ctx, senders); err != nil {
		return nil, err
	}

	kr.cfg.Logger.Info("received the region's keys; this node is becoming a voter", "peer", from)
	return &keysResponse{Started: true}, nil
}

// resolveKeys returns the region's private keys for a new voter. It uses those in the request. A key that the sender
// holds in an SSH agent cannot be sent, so it opens that from this node's data directory. In that case, the request
// must be signed.
func (kr *keyReceiver) resolveKeys(request *keysRequest) (keys RegionKeys, err error) {
	if !request.hasKeys() {
		if err := kr.checkSignature(request); err != nil {
			return keys, err
		}
		if keys, err = kr.cfg.Own(); err != nil {
			return keys, fmt.Errorf("the region's keys are held in an SSH agent, "+
				"so this node must use its own agent: %w", err)
		}
	}

	if request.LogSeed != (seed{}) {
		keys.Log = pci.NewKeyFromSeed(request.LogSeed)
	}
	if request.CosignSeed != (seed{}) {
		keys.Cosign = pci.NewKeyFromSeed(request.CosignSeed)
	}
	if keys.Log == nil || keys.Cosign == nil {
		return keys, errors.New("the region's keys are held in an SSH agent and cannot be sent: copy the public " +
			"key files region-log*.key and region-cosign*.key from another voter's data directory to this node's, " +
			"and give this node an SSH agent that holds the keys")
	}
	return keys, nil
}

// checkSignature returns an error unless the request is signed, for this node, with the key of the region's checkpoints
// (its log key). A request that does not carry the region's private keys needs that, because the sender's identity is
// not enough: a new node knows the voters from the federation document, and one of those may since have been removed
// because its key was stolen.
func (kr *keyReceiver) checkSignature(request *keysRequest) error {
	if doc := kr.access.Document(); doc != nil {
		r, ok := doc.Region(kr.cfg.Region)
		if ok && ed25519.Verify(r.LogKey[:], request.signedBytes(kr.self), request.Signature) {
			return nil
		}
	}
	return errors.New("the request contains no keys and is not signed by the region")
}

// checkSender returns an error unless a request with the region's keys is for this region and comes from a known voter,
// which must list itself in Senders. It returns the Raft IDs of Senders: the current voters, which may replicate to
// this node until it has a Raft configuration.
func (kr *keyReceiver) checkSender(from peer.ID, request *keysRequest) ([]raft.ServerID, error) {
	switch {
	case request.Region != kr.cfg.Region:
		return nil, fmt.Errorf("this node belongs to region %q", kr.cfg.Region)
	case kr.access.Role(from) != p2p.Voter:
		return nil, fmt.Errorf("%v is not a known voter of the region", from)
	case len(request.Senders) > keysSendersMax:
		return nil, fmt.Errorf("the request lists %d voters (limit %d)", len(request.Senders), keysSendersMax)
	case !slices.Contains(request.Senders, from.String()):
		return nil, errors.New("the sender does not list itself as a voter")
	}

	ids := make([]raft.ServerID, 0, len(request.Senders))
	for _, text := range request.Senders {
		id, err := peer.Decode(text[:min(len(text), keysPeerIDBytesMax)])
		if err != nil {
			return nil, fmt.Errorf("voter %.40q: %w", text, err)
		}
		ids = append(ids, raft.ServerID(id.String()))
	}

	return ids, nil
}

// checkKeys returns an error unless the sender has the same federation document as this node, and that document lists
// these keys for the region.
func (kr *keyReceiver) checkKeys(keys RegionKeys, request *keysRequest) error {
	doc := kr.access.Document()
	if doc == nil {
		return errors.New("this node has no federation document yet")
	}
	if doc.Digest() != request.Document {
		return errors.New("the sender has a different federation document than this node")
	}
	return keys.checkAgainst(doc, kr.cfg.Region)
}

// checkVoterEntry verifies the ledger entry that makes this node a voter, before the node accepts the region's keys. It
// accepts an index that this node's ledger has not reached yet.
func (kr *keyReceiver) checkVoterEntry(ctx context.Context, index int64) error {
	if index < 0 {
		return fmt.Errorf("invalid entry index %d", index)
	}
	if kr.cfg.Entries() <= index {
		return nil // the sender is a voter and has checked it
	}
	return kr.cfg.Read(ctx, func(v StateView) error { return verifyVoterEntry(v, kr.cfg.Region, kr.self, index) })
}
