package node

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/readreplica"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/consensus/witness"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/gossip/members"
	"github.com/bizra/bizra/internal/filelimit"
	"github.com/bizra/bizra/internal/instrument"
	"github.com/bizra/bizra/node/anchor"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/internal/webhook"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/storage/memoryindex"
	"github.com/bizra/bizra/storage/otlp"
)

// Values of [Config.HTTP] for programs that run many nodes.
const (
	HTTPInMemory = "memory" // the API has no address and no indexes; [Node.Handler] returns it
	HTTPDisabled = "none"   // there is no API, not even over libp2p
)

// Config configures a node. Everything else is in its data directory.
type Config struct {
	DataDir  string
	Listen   []string // multiaddrs; without any, the node only dials out
	Announce []string // addresses that other nodes get instead of the listen addresses

	// Alone says that the node is the only one of its federation and will remain so, as in the service of `bizra up`.
	// It discovers no peers and adds no voters, so it can sleep while no proofs arrive.
	Alone bool

	// Socket makes the node serve its API at [datadir.FileSocket], where it counts as an operator's login.
	Socket bool

	// HTTP is host:port, or unix:///path for a socket that only this user can open. With "", the API has no such
	// address, and is still served over libp2p.
	HTTP    string
	TLS     *tls.Config // for the HTTP API; nil for plain HTTP
	Join    []string    // multiaddrs with /p2p/ID of nodes of the federation
	Pin     *[32]byte   // required digest of the federation document
	Version string      // program version

	// OpenAdmission is the key of an operator of the region. With it, the node accepts every join request from this
	// machine. A read replica reads every entry, so this is only for trials, and the node must be [Config.OnLoopback].
	// If it is nil, a new read replica needs an invitation.
	OpenAdmission pci.Signer
	// Invitation lets a read replica rejoin after its lease has expired. It may be nil.
	Invitation *connect.Invitation

	// Keep says when old entries are deleted, with their certificates, attachments and calls. It covers mirrors too.
	Keep retention.Keep
	// Archive is the directory of the region's backup, or [retention.NoArchive]. A voter that prunes needs one of them.
	Archive string

	// CallIndexPath is the file of the call index, which the HTTP API searches. "" disables it,
	// unless API.CallIndex is an open index. The node then adds its ledger to that one, and does not close it.
	CallIndexPath string
	// Embeddings computes vectors for the memory index. Without it, searches rank by keywords alone.
	Embeddings *memoryindex.Endpoint
	// Logs is the OTLP receiver to which the call index is exported. An empty URL disables the export.
	Logs otlp.Receiver
	// Traces is the OTLP receiver for traces of proofs. An empty URL disables tracing.
	Traces otlp.Receiver
	// Webhooks are notified of pending approvals while this node is the leader. All voters need them.
	Webhooks []webhook.Receiver

	// Witnesses cosign each new certificate. The HTTP API serves their signatures with it.
	Witnesses []witness.Config

	// Parent is the federation in which this region anchors its certificates. All voters need it.
	Parent anchor.Parent

	// Raft sets Raft's timeouts and limits; the zero value means the defaults of consensus/region. Only durations,
	// counts, OpenLog and FreeSpace are used.
	Raft region.Config
	API  api.Config // without Registry, Log and Origin, which the node sets

	// StateVersions are those that the node knows; nil means those of the program. Only tests set it.
	StateVersions []fsm.StateVersion

	// Env is the node's disk, network and clock; nil means [OSEnv].
	Env   Env
	Memo  Memo
	Hooks Hooks

	Log *slog.Logger
}

func (c Config) withDefaults() Config {
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	c.Env = cmp.Or(c.Env, OSEnv())
	if c.Memo.OpenEntries == nil {
		c.Memo.OpenEntries = follow.NewEntryParser()
	}
	if c.Memo.OpenStatement == nil {
		c.Memo.OpenStatement = attest.NewOpener()
	}
	return c
}

// OnLoopback reports whether the node listens only on loopback addresses, and announces no others.
func (c Config) OnLoopback() bool {
	hostname, _, _ := net.SplitHostPort(c.HTTP)
	offNetwork := !c.listensForHTTP() || strings.HasPrefix(c.HTTP, "unix://")
	local := offNetwork || hostname == "localhost" || net.ParseIP(hostname).IsLoopback()
	return local && p2p.OnLoopback(c.Listen) && p2p.OnLoopback(c.Announce)
}

// listensForHTTP reports whether HTTP names a network address or a Unix socket.
func (c Config) listensForHTTP() bool {
	return c.HTTP != "" && c.HTTP != HTTPInMemory && c.HTTP != HTTPDisabled
}

// archiveDir returns the directory of the archive, or "" if there is none.
func (c Config) archiveDir() string {
	if c.Archive == retention.NoArchive {
		return ""
	}
	return c.Archive
}

// validate returns an error if the options conflict, or if the process cannot open enough files.
func (c Config) validate() error {
	if c.OpenAdmission != nil && !c.OnLoopback() {
		return errors.New("node: OpenAdmission requires listening only on loopback addresses")
	}
	if c.Alone && len(c.Listen)+len(c.Join) > 0 {
		return errors.New("node: Listen and Join must be empty when Alone is set")
	}
	if c.DataDir == "" {
		return errors.New("node: DataDir is required")
	}
	if files := filelimit.Limit(); files < filelimit.Min {
		return fmt.Errorf("the open file limit is %d, but a node requires %d: "+
			"raise the limit with `ulimit -n 4096`, or set LimitNOFILE=4096 in the systemd unit",
			files, filelimit.Min)
	}
	return nil
}

// Env provides a node's disk, network and clock. The simulator has its own, and runs the same node otherwise.
//
// Env does not cover Raft's storage. Config.Raft.OpenLog opens Raft's log, and Raft's other files are always in the
// data directory.
type Env interface {
	// OpenDataDir reads and locks the data directory of a node that is about to run.
	OpenDataDir(dir string) (*datadir.DataDir, error)
	// NewHost connects the node to its network.
	NewHost(cfg p2p.Config) (host.Host, error)
	// OpenStore opens the store in a directory, or creates it.
	OpenStore(dir string, o pebblestore.Options) (store.Store, error)
	// RemoveStore removes a store if it exists.
	RemoveStore(dir string) error
	// CachePath returns the path of a file with what the node has learned from peers, or "" to keep that in memory.
	CachePath(h *datadir.DataDir, name string) string
	// Registry returns the registry for the node's metrics. Nodes with the same registry share them.
	Registry() instrument.Registry
	// Wall returns the time of the wall clock, which may be wrong. Delays always use package time.
	Wall() time.Time
}

// Memo replaces functions with memoized versions that share their results between the nodes of one process. The
// simulator uses it. Each field may be nil.
type Memo struct {
	OpenEntries   follow.EntryParser                                            // [follow.NewEntryParser]
	OpenStatement func([]byte, *federation.Document) (*attest.Statement, error) // [attest.Open]
	Directory     func(*federation.Document) *p2p.Directory                     // [p2p.NewDirectory]
	Verify        members.Verify                                                // [members.Config.Verify]
	Share         func(id string, data []byte) []byte                           // [gossip.Config.Share]
	OpenPattern   func([]byte) (*pci.Envelope, error)                           // [patterns.Open]
	Frames        *follow.FrameCache                                            // [follow.Config.Frames]

	// These two replace a state machine and its store by a position in a ledger that several nodes share.
	OpenMirror           func(dir string, cfg fsm.Config) (follow.MirrorReplica, error) // [follow.OpenMirror]
	OpenReadReplicaState func(dir string, cfg fsm.Config) (ReadReplicaState, error)     // [OpenReadReplicaState]
}

// ReadReplicaState is the state of a read replica, with what the rest of the node reads from it.
type ReadReplicaState interface {
	readreplica.State
	// These are the methods of [fsm.Machine].
	AccessVersion() int64
	ActiveDocument() *federation.Document
	ProveCertified(sessionID string) (*entry.SessionProof, error)
}

// OSEnv returns the environment of a real node: the operating system's disk, network and clock.
func OSEnv() Env { return osEnv{} }

type osEnv struct{}

func (osEnv) OpenDataDir(dir string) (*datadir.DataDir, error) { return datadir.Lock(dir) }
func (osEnv) NewHost(cfg p2p.Config) (host.Host, error)        { return p2p.NewHost(cfg) }

func (osEnv) RemoveStore(dir string) error                           { return os.RemoveAll(dir) }
func (osEnv) Registry() instrument.Registry                          { return prometheus.NewRegistry() }
func (osEnv) Wall() time.Time                                        { return time.Now() }
func (osEnv) CachePath(dataDir *datadir.DataDir, name string) string { return dataDir.Path(name) }

func (osEnv) OpenStore(dir string, o pebblestore.Options) (store.Store, error) {
	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		return nil, err
	}
	return pebblestore.Open(dir, o)
}

// storedReadReplica is a [ReadReplicaState] in a store of its own.
type storedReadReplica struct{ fsm.Stored }

// Certify records a certificate in the state.
func (s *storedReadReplica) Certify(signed []byte) error {
	_, err := s.ApplyCertificate(signed) // an error means that the checkpoint is missing or already certified
	return err
}

// OpenReadReplicaState opens a read replica's state in a store. It closes the store if that fails; otherwise Close
// does.
func OpenReadReplicaState(st store.Store, cfg fsm.Config) (ReadReplicaState, error) {
	m, err := fsm.Open(st, cfg)
	if err != nil {
		return nil, errors.Join(err, st.Close())
	}
	return &storedReadReplica{fsm.Stored{Machine: m, Store: st}}, nil
}

// Hooks are called when something happens in the node. They must not block. Each may be nil.
type Hooks struct {
	Applied     func(res *fsm.Result)         // a result of the region's own Raft
	Certificate func(l attest.NewCertificate) // a verified certificate
	Pattern     func()                        // a pattern of this federation was added
	Alarm       func(a attest.Alarm)          // an alarm of attestation
	Publish     func(t attest.Topic)          // before a message of attestation is published

	// Byzantine reports whether the node simulates a Byzantine voter, which keeps signing after its region has lost
	// attested entries. Only the simulator sets it.
	Byzantine func() bool
}

func callHook[T any](hook func(T), event T) {
	if hook != nil {
		hook(event)
	}
}

// SharedDiskStall is the [region.Config.StoreTimeout] for a region whose voters all use one disk, as on a workstation.
// A voter normally stops after a stalled write so that another one can lead, but these would all stall.
const SharedDiskStall = time.Hour

// sharesProcess reports whether the node is one of many in its process, as in the simulator. It then shares its metrics
// with the others, and has no real disk.
func (c Config) sharesProcess() bool { return c.HTTP == HTTPInMemory || c.HTTP == HTTPDisabled }

// latestStateVersion returns the latest state version that this node supports.
func (c Config) latestStateVersion() int64 {
	known := c.StateVersions
	if known == nil {
		known = fsm.KnownStateVersions()
	}
	return known[len(known)-1].Number
}

// retentionOptions returns --keep and --archive as they apply to a voter, in a normalized form that voters can compare.
func (c Config) retentionOptions() string {
	text := "--keep " + cmp.Or(c.Keep, retention.All).String()
	if c.Archive != "" {
		text += " --archive " + filepath.Clean(c.Archive)
	}
	return voters.TruncateOptions(text)
}

// checkFitsParent rejects a federation document that exceeds what the parent federation accepts from a child. The state
// machine cannot check that, because the parent is a setting of the node.
func (c Config) checkFitsParent(document []byte) *pci.Reject {
	if len(c.Parent.URLs) == 0 {
		return nil
	}

	// The sender is not verified yet, so check the size before parsing.
	fits := len(document) <= entry.ChildDocumentBytesMax
	if fits {
		next, err := federation.Parse(document)
		fits = err != nil || entry.FitsParent(next) // the state machine reports a malformed document
	}
	if fits {
		return nil
	}

	return &pci.Reject{Code: pci.RejectSchema, Detail: fmt.Sprintf(
		"this federation document would stop all regions from anchoring, because a parent accepts at most "+
			"%d regions and %d bytes: reduce its size, or start this node without --parent",
		entry.ChildRegionsMax, entry.ChildDocumentBytesMax)}
}
