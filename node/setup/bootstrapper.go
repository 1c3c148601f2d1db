package setup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/go/connect/login"
)

// Files of a context while its region is being bootstrapped.
const (
	fileSent       = "bootstrap-sent.json"
	fileInvitation = "invitation" // an adoption can take days, and the operator may have lost the code by then
)

const patience = time.Minute // for a server that has responded before

// Errors of [Bootstrapper.Login]; test with errors.Is.
var (
	ErrKnown   = errors.New("you already have a login for a region with this name")
	ErrRefused = errors.New("the server rejected the request")
)

// Bootstrapper is the first operator of a region.
type Bootstrapper struct {
	Invitation *connect.Invitation // that the server printed
	Store      login.Store
	Begin      func(login.Request) (*login.Context, error) // [login.Store.Begin], with the user's choices
	Passphrase func() ([]byte, error)                      // of an existing operator key
	NewHost    func(p2p.Config) (host.Host, error)
	// OnWait is called once the federation has recorded the region's request. resume is a file with the invitation
	// code.
	OnWait func(fingerprint, resume string)
	// SaveKeys is for a store that may not last. It must save the new keys, before the server gets them. It may be nil.
	SaveKeys func(*login.Context) error

	server    peer.AddrInfo
	serverKey federation.Key
}

// storedRequest is what a login has sent, or is about to send. With it, a retry needs neither passphrase nor recovery
// key.
type storedRequest struct {
	Request request `json:"request"`
	Joins   bool    `json:"joins"` // the region joins a federation
}

// RecoveryKeyFile returns where [Bootstrapper.Login] writes the region's recovery key.
func RecoveryKeyFile(c *login.Context) string {
	return c.Path(c.Federation + "-" + c.Region + login.RecoveryKeySuffix)
}

// Login makes the operator's keys, gives their public halves to the server, and waits until the region runs. For a
// region that joins a federation, that lasts until the others have adopted it. It returns the finished context.
//
// After [ErrKnown] and [ErrRefused], no new key is left. After other errors, another call continues with the same keys.
func (f *Bootstrapper) Login(ctx context.Context) (*login.Context, error) {
	if IsPrepared(f.Invitation) {
		return f.takeOver(ctx)
	}

	servers, err := p2p.ParseAddresses("", f.Invitation.Addresses)
	if err != nil || len(servers) != 1 {
		return nil, connect.ErrInvalidInvitation
	}
	f.server = servers[0]
	if f.serverKey, err = p2p.NodeKey(f.server.ID); err != nil {
		return nil, err
	}

	own, err := f.findUnfinishedContext()
	if err != nil {
		return nil, err
	}

	// A finished login never sends its keys again: the server may be an image from before the bootstrap.
	if own != nil && !own.Pending() {
		return own, f.Store.Use(own.Name)
	}

	if own == nil || !exists(own.Path(fileSent)) {
		if own, err = f.prepare(ctx, own); err != nil {
			return nil, err
		}
	}

	if f.SaveKeys != nil {
		if err := f.SaveKeys(own); err != nil {
			return nil, err
		}
	}

	err = f.completeLogin(ctx, own)
	if errors.Is(err, ErrRefused) {
		err = errors.Join(err, own.Abandon())
	}
	if err != nil {
		return nil, err
	}
	return own, nil
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// contextMarker stands for the invitation of a context. It names the server, because its invitation code changes every
// hour.
func (f *Bootstrapper) contextMarker() string { return "bootstrap " + f.server.ID.String() }

// findUnfinishedContext returns the context that an earlier login to this server has begun, or nil.
func (f *Bootstrapper) findUnfinishedContext() (own *login.Context, err error) {
	contexts, err := f.Store.List()
	if err != nil {
		return nil, err // a damaged context may be one of this region
	}

	for _, c := range contexts {
		switch {
		case c.Federation != f.Invitation.Federation || c.Region != f.Invitation.Region:
		case c.WasCreatedWith(f.contextMarker()):
			return c, nil
		case c.Pending():
			err = cmp.Or(err, fmt.Errorf("%w; its setup was started with another server and is incomplete: "+
				"finish it with that server's login code, or discard it with `bizra "+
				"login --remove %s`", ErrKnown, c.Name))
		default:
			err = fmt.Errorf("%w, so this login code would start a second history of %s/%s. No changes were made.\n"+
				"If the server has lost its data, stop it, and run `bizra invite voter --replace %[3]s-1`.\n"+
				"If a majority of voters are lost, see `bizra region recover --help`.\n"+
				"To abandon the old region and delete your keys for it, run `bizra login --remove %[4]s`",
				ErrKnown, c.Federation, c.Region, c.Name)
		}
	}

	return own, err
}

// prepare checks the invitation code, and only then makes the keys and stores what it will send. own may be nil.
func (f *Bootstrapper) prepare(ctx context.Context, own *login.Context) (*login.Context, error) {
	invited, err := f.checkInvitationCode(ctx)
	if err != nil {
		return nil, err
	}

	joins := invited != federation.Key{}
	if !joins {
		if err := f.checkNewFederation(); err != nil {
			return nil, err
		}
	}

	if own == nil {
		own, err = f.Begin(login.Request{
			Federation: f.Invitation.Federation,
			Region:     f.Invitation.Region,
			Role:       string(grant.Operator),
			Invitation: f.contextMarker(),
		})
		if err != nil {
			return nil, err
		}
	}

	req, err := f.newRequest(own, invited)
	if err != nil {
		return nil, errors.Join(err, own.Abandon()) // nobody knows its keys yet
	}

	text, err := json.Marshal(storedRequest{Request: *req, Joins: joins}) // the secret is not set yet
	if err != nil {
		return nil, err
	}
	return own, durable.Replace(own.Path(fileSent), text)
}

// checkInvitationCode asks the server whether the invitation code works, and returns the key of the server's
// invitation.
func (f *Bootstrapper) checkInvitationCode(ctx context.Context) (invited federation.Key, err error) {
	h, err := f.NewHost(p2p.Config{Key: pci.NewKeyFromSeed(newSeed())})
	if err != nil {
		return invited, err
	}
	defer h.Close()

	reply, doc, err := f.sendRequest(ctx, h, request{})
	switch {
	case doc != nil:
		return invited, fmt.Errorf("%w: %s", ErrRefused, usedAdvice)
	case err != nil && !errors.Is(err, ErrRefused):
		return invited, fmt.Errorf("cannot reach the server that printed this login code: check that it is still "+
			"running with the same data and that its port is open; behind NAT, start it with --announce: %w", err)
	default:
		return reply.Invitation, err
	}
}

func (f *Bootstrapper) checkNewFederation() error {
	contexts, err := f.Store.List()
	for _, c := range contexts {
		if c.Federation == f.Invitation.Federation && c.Region != f.Invitation.Region {
			return fmt.Errorf("you already have a login for federation %s, and this login code would create "+
				"another with the same name. "+
				"To add a region, run `bizra invite region` and start the server with --init %s --join CODE",
				c.Federation, f.Invitation.Region)
		}
	}
	return err
}

// newRequest makes the recovery key, and lets all three keys agree to this server.
func (f *Bootstrapper) newRequest(own *login.Context, invited federation.Key) (*request, error) {
	law, err := constitution.Default()
	if err != nil {
		return nil, err
	}
	law.Limits.OpenRegistration = false

	recovery := pci.NewKeyFromSeed(newSeed())
	keys := map[grant.Purpose]pci.Signer{grant.RecoveryKey: recovery}
	if keys[grant.OperatorKey], err = own.OperatorKey(f.Passphrase); err != nil {
		return nil, err
	}
	if keys[grant.LoginKey], err = own.LoginKey(); err != nil {
		return nil, err
	}

	req := &request{Constitution: law.Canonical(), Consents: map[grant.Purpose]grant.Consent{}}
	for purpose, key := range keys {
		if req.Consents[purpose], err = grant.SignConsent(key, invited, f.serverKey, purpose); err != nil {
			return nil, err
		}
	}

	// An interrupted attempt may have left a recovery key, which it never sent.
	path := RecoveryKeyFile(own)
	return req, errors.Join(durable.RemoveIfExists(path), recovery.Save(path))
}

// sendRequest returns the response of a waiting server, or the document of one that runs its region. The secret goes
// only to the holder of the invitation code's node key.
func (f *Bootstrapper) sendRequest(
	ctx context.Context, h host.Host, req request,
) (response, *federation.Document, error) {
	var reply response
	if err := p2p.Connect(network.WithForceDirectDial(ctx, "no backoff"), h, f.server); err != nil {
		return reply, nil, err
	}

	req.Secret = f.Invitation.Secret
	err := p2p.Call(ctx, h, f.server.ID, p2p.ProtocolBootstrap, &req, &reply)
	fault, isFault := errors.AsType[*p2p.RemoteError](err)
	if isFault && fault.Code == faultRefused {
		return reply, nil, fmt.Errorf("%w: %s", ErrRefused, fault.Detail)
	}
	if err == nil || isFault {
		return reply, nil, err
	}

	joined, joinErr := p2p.Join(ctx, h, p2p.JoinConfig{Addresses: f.Invitation.Addresses, Once: true})
	if errors.Is(joinErr, p2p.ErrUnknownCaller) { // the server runs a region that another login has bootstrapped
		return reply, nil, fmt.Errorf("%w: %s", ErrRefused, usedAdvice)
	}
	if joinErr != nil {
		_ = h.Network().ClosePeer(f.server.ID) // the connection may lead to a process that has ended
		return reply, nil, err
	}
	return reply, joined.Document, nil
}

// completeLogin sends the stored request, and finishes the context with the region's document.
func (f *Bootstrapper) completeLogin(ctx context.Context, own *login.Context) error {
	var stored storedRequest
	text, err := os.ReadFile(own.Path(fileSent))
	if err == nil {
		err = json.Unmarshal(text, &stored)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", own.Path(fileSent), err)
	}
	if err := durable.Replace(own.Path(fileInvitation), []byte(f.Invitation.String())); err != nil {
		return err
	}

	doc, err := f.awaitDocument(ctx, own, stored.Request)
	if err != nil {
		return err
	}
	if err := f.checkDocument(doc, &stored); err != nil {
		return err
	}

	holder := outcome.OperatorID(stored.Request.Consents[grant.OperatorKey].Key)
	profile := &connect.Profile{
		Document:  doc,
		Region:    own.Region,
		Name:      holder,
		Role:      grant.Operator,
		Addresses: f.Invitation.Addresses,
	}
	if err := own.Finish(profile); err != nil {
		return err
	}
	return errors.Join(durable.RemoveIfExists(own.Path(fileSent)), durable.RemoveIfExists(own.Path(fileInvitation)))
}

// awaitDocument repeats the request until the server runs a region.
func (f *Bootstrapper) awaitDocument(
	ctx context.Context, own *login.Context, req request,
) (*federation.Document, error) {
	key, err := own.LoginKey()
	if err != nil {
		return nil, err
	}
	h, err := f.NewHost(p2p.Config{Key: key})
	if err != nil {
		return nil, err
	}
	defer h.Close()

	announced := false
	for deadline := time.Now().Add(patience); ; {
		reply, doc, err := f.sendRequest(ctx, h, req)
		if doc != nil || errors.Is(err, ErrRefused) {
			return doc, err
		}
		if fault, ok := errors.AsType[*p2p.RemoteError](err); ok && fault.Code == faultWithdrawn {
			return nil, fmt.Errorf("%s Before you try again, run `bizra login --remove %s`", fault.Detail, own.Name)
		}

		if reply.Requested && !announced {
			announced = true
			region := keyringOf(req.Consents, reply.LogKey, reply.CosignKey).region(own.Region, f.serverKey, nil)
			f.OnWait(Fingerprint(region), own.Path(fileInvitation))
			req = request{} // the server has it, and the wait may be long
		}

		if reply.Requested {
			deadline = time.Now().Add(patience)
		} else if time.Now().After(deadline) {
			return nil, fmt.Errorf("the server did not finish setup; check its log, then resume with `bizra "+
				"login %s`: %w",
				format.Shell(own.Path(fileInvitation)),
				cmp.Or(err, errors.New("the server cannot reach the federation")))
		}

		if err := periodic.Sleep(ctx, pollInterval); err != nil {
			return nil, err
		}
	}
}

// checkDocument refuses a document that gives anybody else a say in the region.
func (f *Bootstrapper) checkDocument(doc *federation.Document, stored *storedRequest) error {
	consents := stored.Request.Consents
	listed, ok := doc.Region(f.Invitation.Region)
	usesKeys := ok && (listed.IsOperator(consents[grant.OperatorKey].Key) ||
		listed.IsRecoveryKey(consents[grant.RecoveryKey].Key))
	if !usesKeys {
		return fmt.Errorf("%w: %s", ErrRefused, usedAdvice)
	}

	keys := keyringOf(consents, listed.LogKey, listed.CosignKey)
	wanted := keys.region(listed.Name, f.serverKey, listed.Voters[0].Addresses)
	asAsked := doc.Name == f.Invitation.Federation && sameKeys(listed, wanted)
	if !stored.Joins {
		first, err := firstDocument(f.Invitation.Federation, stored.Request.Constitution, wanted)
		asAsked = err == nil && first.Digest() == doc.Digest()
	}

	if !asAsked {
		return errors.New("the server's federation document contains different keys or rules than you sent: " +
			"do not use this server, and check where the login code came from")
	}
	return nil
}

// AwaitReady waits up to a minute until a new region serves its first operator. version is that of the program.
func AwaitReady(ctx context.Context, own *login.Context, version string) error {
	const readyPoll = 200 * time.Millisecond

	connection, err := own.Connect(version)
	if err != nil {
		return err
	}
	defer connection.Close()

	region, err := connection.Client(client.Config{})
	if err != nil {
		return err
	}
	defer region.Close()

	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()

	for {
		_, err := region.Federation(ctx)
		if err == nil {
			return nil
		}
		if periodic.Sleep(ctx, readyPoll) != nil {
			return fmt.Errorf("you are logged in to %s, but it is not ready; check its log: %w", own.Name, err)
		}
	}
}
