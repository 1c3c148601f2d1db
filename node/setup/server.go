package setup

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
)

const lineLifetime = time.Hour

// Limits of a waiting server, for all callers together.
const (
	requestBytesMax   = 256 << 10
	requestsPerSecond = 16
	requestsMax       = 64 // at one time
)

// BootstrapConfig configures [AwaitBootstrap].
type BootstrapConfig struct {
	Dir        string // the data directory
	Name       Name
	Invitation *connect.Invitation // for a region that joins a federation; nil for the first one
	Host       p2p.Config          // without Key
	NewHost    func(p2p.Config) (host.Host, error)
	Notify     func(BootstrapNotice)
	Log        *slog.Logger
}

// BootstrapNotice says what a server waits for. It has either an invitation code or a fingerprint.
type BootstrapNotice struct {
	Name

	Invitation  string    `json:"code,omitempty"` // for `bizra login`; secret
	File        string    `json:"file,omitempty"` // has the invitation code too
	Expires     time.Time `json:"expires,omitzero"`
	Addresses   []string  `json:"addresses,omitempty"`
	Fingerprint string    `json:"fingerprint,omitempty"` // of the request that the federation must adopt
}

// bootstrapRecord is all that a waiting server keeps besides its node key. It is one file, so each change is atomic.
type bootstrapRecord struct {
	Name       Name           `json:"name"`
	Invitation federation.Key `json:"invitation"` // zero for a new federation
	Secret     [32]byte       `json:"secret"`     // of the invitation code
	Expires    time.Time      `json:"expires"`
	Claim      *claim         `json:"claim,omitempty"`
	Requested  bool           `json:"requested,omitempty"` // the federation has recorded the request
}

// claim is the result of the first login. It never changes, and every file of the data directory follows from it.
type claim struct {
	Consents     map[grant.Purpose]grant.Consent `json:"consents"`
	Constitution []byte                          `json:"constitution"`
	LogSeed      [32]byte                        `json:"log_seed"`
	CosignSeed   [32]byte                        `json:"cosign_seed"`
	Addresses    []string                        `json:"addresses"`
}

func (c *claim) logKey() *pci.PrivateKey    { return pci.NewKeyFromSeed(c.LogSeed) }
func (c *claim) cosignKey() *pci.PrivateKey { return pci.NewKeyFromSeed(c.CosignSeed) }

// server is a node without a region.
type server struct {
	BootstrapConfig

	dataDir *datadir.DataDir
	host    host.Host
	claimed chan struct{} // closed when a login has set record.Claim

	mu      sync.Mutex
	record  bootstrapRecord
	refusal error // of the federation, for the login
}

// AwaitBootstrap sets up the data directory of a new region's first voter. It returns when an operator
// has logged in and, if there is an invitation, the federation has adopted the region. If the directory is a data
// directory of that region already, it returns at once.
//
// listen has the addresses at which the login expects the node, with the ports that the system chose. The error matches
// [connect.ErrRefused] if the federation refuses the region.
func AwaitBootstrap(ctx context.Context, cfg BootstrapConfig) (listen []string, err error) {
	if err := cfg.completeName(); err != nil {
		return nil, err
	}

	locked, _, err := datadir.LockNew(cfg.Dir, datadir.FileBootstrap, "region-*.key")
	if err != nil {
		return nil, datadir.WithAdvice(cfg.Dir, err)
	}
	defer func() { err = errors.Join(datadir.WithAdvice(cfg.Dir, err), locked.Unlock()) }()

	srv := &server{BootstrapConfig: cfg, dataDir: locked, claimed: make(chan struct{})}
	if err := srv.checkName(); err != nil {
		return nil, err
	}

	listen = cfg.Host.Listen
	if locked.Identity.Role == "" {
		if listen, err = srv.bootstrap(ctx); err != nil {
			return nil, err
		}
	}

	// The record could make this data directory a second time, so it must be gone before the node votes.
	return listen, srv.removeRecord()
}

// completeName takes the federation from the invitation, and refuses a name with which no region can begin.
func (c *BootstrapConfig) completeName() error {
	if line := c.Invitation; line != nil {
		c.Name.Federation = cmp.Or(c.Name.Federation, line.Federation)
		if c.Name.Federation != line.Federation {
			return usage.Errorf("--init %s: the invitation is for federation %s, so use --init %s",
				c.Name, line.Federation, c.Name.Region)
		}
		if c.Name.Region == line.Region {
			return usage.Errorf("--init %s: the inviting region already has this name, so choose another", line.Region)
		}
	}

	if c.Name.Federation == "" && !exists(filepath.Join(c.Dir, datadir.FileNode)) {
		return usage.Errorf("--init %s: include the name of the new federation, as in --init acme/%[1]s, "+
			"or add --join with an invitation code from `bizra invite region`", c.Name)
	}
	return nil
}

// checkName refuses the data directory of another region.
func (s *server) checkName() error {
	if s.dataDir.Identity.Role == "" {
		return nil
	}

	own := Name{Federation: s.Name.Federation, Region: s.dataDir.Identity.Region}
	if s.dataDir.Document != nil {
		own.Federation = s.dataDir.Document.Name
	}
	if s.Name != own && s.Name != (Name{Region: own.Region}) {
		return usage.Errorf("--init %s: %s contains a node of %s: use that name or a different --data-dir", s.Name,
			s.Dir, own)
	}
	return nil
}

// loadRecord continues with the record on the disk, or begins one.
func (s *server) loadRecord() error {
	wanted := bootstrapRecord{Name: s.Name}
	if s.Invitation != nil {
		wanted.Invitation = s.Invitation.Key().Public()
	}

	text, err := os.ReadFile(s.dataDir.Path(datadir.FileBootstrapProgress))
	if err == nil {
		err = json.Unmarshal(text, &s.record)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read %s: %w", s.dataDir.Path(datadir.FileBootstrapProgress), err)
	}

	switch {
	case s.record.Name == wanted.Name && s.record.Invitation == wanted.Invitation:
		return nil
	case s.record.Claim != nil:
		return usage.Errorf("%s contains keys for %s, which was started with a different --init or --join: "+
			"rerun the original command, or move the directory elsewhere", s.Dir, s.record.Name)
	default:
		// A node key may have survived a wipe, and its old region would still take this server for a voter.
		s.record = wanted
		return s.dataDir.Reset()
	}
}

// saveRecord replaces the record. The caller holds mu.
func (s *server) saveRecord(next bootstrapRecord) error {
	text, err := json.Marshal(next) //nolint:gosec // the file is private, like the keys beside it
	if err != nil {
		return err
	}
	if err := durable.Replace(s.dataDir.Path(datadir.FileBootstrapProgress), text); err != nil {
		return err
	}

	s.record = next
	return nil
}

func (s *server) removeRecord() error {
	return errors.Join(
		durable.RemoveIfExists(s.dataDir.Path(datadir.FileFirstLogin)),
		durable.RemoveIfExists(s.dataDir.Path(datadir.FileBootstrapProgress)),
		durable.SyncDirs(s.Dir))
}

// bootstrap listens until the data directory is complete, and returns where.
func (s *server) bootstrap(ctx context.Context) (listen []string, err error) {
	if err := s.loadRecord(); err != nil {
		return nil, err
	}

	s.Host.Key = s.dataDir.NodeKey
	s.Host.Logger = s.Log
	if s.host, err = s.NewHost(s.Host); err != nil {
		return nil, err
	}
	defer s.host.Close()

	if err := s.checkInvitation(ctx); err != nil {
		return nil, err
	}

	access := p2p.NewAccess(p2p.AccessConfig{Region: s.Name.Region, Logger: s.Log})
	limits := p2p.Limits{
		RequestBytesMax:       requestBytesMax,
		ConcurrentMax:         requestsMax,
		PerPeerMax:            2,
		UnauthorizedPerSecond: requestsPerSecond,
		UnauthorizedBurst:     requestsMax,

		UnauthorizedRatePerKey: true, // the operator's key is unknown too, and the secret is too long to guess
	}
	defer p2p.NewUnauthorizedLimiter(s.host, access).Close()
	defer p2p.Serve(s.host, access, p2p.ProtocolBootstrap, limits, s.handle).Close()

	first, err := s.awaitLogin(ctx)
	if err != nil {
		return nil, err
	}

	var doc *federation.Document
	if s.Invitation == nil {
		doc, err = firstDocument(s.Name.Federation, first.Constitution, s.region(first))
	} else {
		doc, err = s.awaitAdoption(ctx, first)
	}
	if err != nil {
		return nil, err
	}

	for _, address := range s.host.Network().ListenAddresses() {
		listen = append(listen, address.String())
	}
	return listen, s.dataDir.SaveInitialVoter(doc, s.Name.Region, first.logKey(), first.cosignKey())
}

func (s *server) region(c *claim) *federation.Region {
	keys := keyringOf(c.Consents, c.logKey().Public(), c.cosignKey().Public())
	return keys.region(s.Name.Region, s.dataDir.NodeKey.Public(), c.Addresses)
}

// addresses returns the multiaddrs that the server advertises.
func (s *server) addresses() []string {
	all := slices.DeleteFunc(p2p.OwnAddresses(s.host), func(address string) bool {
		return federation.CheckAddresses([]string{address}) != nil
	})
	return reportableAddresses(all)
}

// awaitLogin offers one invitation code after another, until a login has claimed the server.
func (s *server) awaitLogin(ctx context.Context) (*claim, error) {
	for {
		now, err := s.renewIfExpired()
		if err != nil {
			return nil, err
		}
		if now.Claim != nil {
			return now.Claim, nil
		}
		if err := s.offerInvitation(&now); err != nil {
			return nil, err
		}

		select {
		case <-s.claimed:
		case <-time.After(time.Until(now.Expires)):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// renewIfExpired returns the record, with a new secret if the invitation code has expired unused.
func (s *server) renewIfExpired() (bootstrapRecord, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	next := s.record
	left := time.Until(next.Expires)
	isValid := 0 < left && left <= lineLifetime // more is left if the clock was set back
	if next.Claim != nil || isValid {
		return next, nil
	}

	next.Secret = newSeed()
	next.Expires = time.Now().Add(lineLifetime)
	return next, s.saveRecord(next)
}

func newSeed() (seed [32]byte) {
	_, _ = rand.Read(seed[:]) // never fails
	return seed
}

func (s *server) offerInvitation(now *bootstrapRecord) error {
	line := connect.Invitation{
		Role:       grant.Operator,
		Bootstrap:  true,
		Federation: s.Name.Federation,
		Region:     s.Name.Region,
		Secret:     now.Secret,
	}

	addresses := s.addresses()
	if len(addresses) == 0 {
		return errors.New("this server has no address that an operator can reach: specify one with --announce")
	}
	for _, address := range addresses {
		line.Addresses = append(line.Addresses, address+"/p2p/"+s.host.ID().String())
	}

	file := s.dataDir.Path(datadir.FileFirstLogin)
	if err := durable.Replace(file, []byte(line.String()+"\n")); err != nil {
		return err
	}

	s.Notify(BootstrapNotice{
		Name: s.Name, Invitation: line.String(), File: file, Expires: now.Expires, Addresses: addresses,
	})
	return nil
}

const usedAdvice = "this login code has already been used. If that was not you or a colleague, stop the server, " +
	"move its data directory elsewhere, and restart it. Otherwise, ask for an invitation code from " +
	"`bizra invite operator`"

func refuse(format string, args ...any) error {
	return &p2p.RemoteError{Code: faultRefused, Detail: fmt.Sprintf(format, args...)}
}

// handle responds to a login.
func (s *server) handle(_ context.Context, from peer.ID, req *request) (*response, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.record.Claim == nil {
		hasSecret := subtle.ConstantTimeCompare(req.Secret[:], s.record.Secret[:]) == 1
		if !hasSecret || !time.Now().Before(s.record.Expires) {
			return nil, refuse("this login code has expired: the server prints a new one every hour "+
				"and saves it as %s in its data directory", datadir.FileFirstLogin)
		}
		if len(req.Consents) == 0 {
			return &response{Invitation: s.record.Invitation}, nil
		}
		if err := s.claim(from, req); err != nil {
			return nil, err
		}
	}

	// From now on the login key is the credential, so the first login can continue after its invitation code has
	// expired.
	first := s.record.Claim
	if from != p2p.PeerID(first.Consents[grant.LoginKey].Key) {
		return nil, refuse(usedAdvice)
	}
	if s.refusal != nil {
		return nil, s.refusal
	}

	return &response{
		Invitation: s.record.Invitation,
		Requested:  s.record.Requested,
		LogKey:     first.logKey().Public(),
		CosignKey:  first.cosignKey().Public(),
	}, nil
}

// claim makes the region's keys for the first login. The caller holds mu.
func (s *server) claim(from peer.ID, req *request) error {
	const keysOfOperator = 3
	if len(req.Consents) != keysOfOperator || from != p2p.PeerID(req.Consents[grant.LoginKey].Key) {
		return refuse("a login must include an operator key, a recovery key, and its connection key")
	}

	next := s.record
	next.Claim = &claim{
		Consents:     req.Consents,
		Constitution: req.Constitution,
		LogSeed:      newSeed(),
		CosignSeed:   newSeed(),
		Addresses:    s.addresses(),
	}

	// A claim is final, so it must not have anything that a document would refuse.
	if _, err := firstDocument(s.Name.Federation, req.Constitution, s.region(next.Claim)); err != nil {
		return refuse("%v; check that both machines are running the same version of bizra", err)
	}
	if err := s.saveRecord(next); err != nil {
		return err
	}

	s.Log.Info("the first operator has logged in", "operator", req.Consents[grant.OperatorKey].Key)
	close(s.claimed)
	return nil
}
