package attester

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// NewSigner returns the signer of a region's checkpoints and cosignatures. It uses the keys of the node's latest
// federation document, and returns [attest.ErrUnsigned] while the region must not sign.
func NewSigner(
	region string, document func() *federation.Document, state fsm.ViewOpener, keys func() (voters.RegionKeys, error),
) *attest.Keys {
	// The signer's name is the first line of the region's checkpoints without the federation: "eu" for "acme/eu".
	name := func() string { return strings.TrimPrefix(document().OriginLine(region), document().Name+"/") }
	return &attest.Keys{Region: name, Open: func(version int64) (log, cosign pci.Signer, err error) {
		// Only the keys of the latest version are available. After a restart, the state may name an older one for a
		// while.
		if version != document().Version {
			return nil, nil, attest.ErrUnsigned
		}

		// A region that was recovered from one voter's disk must not sign with its old keys. That voter's Raft log can
		// have checkpoints and votes to cosign that the lost voters never committed, and they may have signed different
		// ones.
		needsKeys, err := fsm.Query(state, func(v *fsm.View) (bool, error) { return v.Documents().NeedsKeys() })
		if err != nil || needsKeys {
			return nil, nil, errors.Join(attest.ErrUnsigned, err)
		}
		k, err := keys()
		return k.Log, k.Cosign, err
	}}
}

const signaturesMax = 64 // in progress, or waiting for the machine to collect them

// asyncSigner wraps the region's signer so that it never blocks or stops the machine. Failures may be temporary: an SSH
// agent may be down, or the files of new keys may be missing. If the keys are outside this process, it signs in the
// background, because that can take a long time. Its methods return [attest.ErrUnsigned] until they have a signature,
// and the machine retries.
type asyncSigner struct {
	driver *Driver
	inner  attest.RegionSigner
	signMu sync.Mutex // a hardware token makes one signature at a time

	mu         sync.Mutex        // guards the fields below
	signatures map[string][]byte // by a key for what is signed; nil while in progress
	lastError  string            // why the last signature failed, or ""
}

// Checkpoint implements [attest.RegionSigner].
func (s *asyncSigner) Checkpoint(c *checkpoint.Checkpoint) ([]byte, error) {
	return s.sign("checkpoint "+string(c.Body()), func() ([]byte, error) { return s.inner.Checkpoint(c) })
}

// Cosign implements [attest.RegionSigner]. The time in the signature is that of the first call.
func (s *asyncSigner) Cosign(body []byte, unixSeconds int64) ([]byte, error) {
	return s.sign("cosignature "+string(body), func() ([]byte, error) { return s.inner.Cosign(body, unixSeconds) })
}

// Refuse implements [attest.RegionSigner].
func (s *asyncSigner) Refuse(r attest.Refusal) ([]byte, error) {
	key := fmt.Sprintf("refusal %s %x", r.Code, certificate.BodyDigest(r.Checkpoint.Body()))
	return s.sign(key, func() ([]byte, error) {
		return s.inner.Refuse(r)
	})
}

// sign returns the signature that the function sign makes, or [attest.ErrUnsigned] if that fails or is not done yet.
// key identifies what is signed. If the private keys are outside this process, such as in an SSH agent, signing can be
// slow. The first call then starts it in the background, and a later call with the same key collects the signature.
func (s *asyncSigner) sign(key string, sign func() ([]byte, error)) ([]byte, error) {
	if !s.driver.cfg.SlowKeys() {
		signature, err := sign()
		s.mu.Lock()
		defer s.mu.Unlock()
		s.recordHealth(err)
		if err != nil {
			return nil, attest.ErrUnsigned
		}
		return signature, nil
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	signature, inProgress := s.signatures[key]
	if signature != nil {
		delete(s.signatures, key)
		return signature, nil
	}
	if inProgress {
		return nil, attest.ErrUnsigned
	}
	if len(s.signatures) >= signaturesMax {
		// Drop the finished signatures. The machine has not collected them, so it no longer needs them.
		maps.DeleteFunc(s.signatures, func(_ string, signature []byte) bool { return signature != nil })
		return nil, attest.ErrUnsigned
	}

	s.signatures[key] = nil // marks it as in progress
	s.driver.tasks.Go(func() {
		s.signMu.Lock() // a hardware token makes one signature at a time
		defer s.signMu.Unlock()
		if s.driver.ctx.Err() == nil {
			signature, err := sign()
			s.storeResult(key, signature, err)
		}
	})

	return nil, attest.ErrUnsigned
}

// storeResult stores a background signature and wakes the driver to collect it. After a failure, it forgets the
// request, so that the machine's retry at the next tick starts a new one.
func (s *asyncSigner) storeResult(key string, signature []byte, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.recordHealth(err)
	if err != nil {
		delete(s.signatures, key)
		return
	}
	s.signatures[key] = signature
	periodic.Wake(s.driver.signatureReady)
}

// recordHealth records whether a signature failed, for the status. It logs only changes. The caller must hold mu.
func (s *asyncSigner) recordHealth(err error) {
	previous := s.lastError
	if err == nil {
		s.lastError = ""
		if previous != "" {
			s.driver.cfg.Logger.Info("this node can sign for its region again")
		}
		return
	}

	// The region must not sign at the moment, for example after a recovery. That is no failure of the keys; see
	// [NewSigner].
	if errors.Is(err, attest.ErrUnsigned) {
		return
	}

	s.lastError = err.Error()
	if s.lastError != previous {
		s.driver.cfg.Logger.Error("cannot sign for this region, which is delaying its certificates; retrying",
			"error", err)
	}
}

// lastFailure returns why the last signature failed, or "" if it succeeded.
func (s *asyncSigner) lastFailure() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lastError
}
