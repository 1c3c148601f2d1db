package setup

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/go/connect/login"
)

// tunnelPatience is how long a login waits for a voter. The user may have started `kubectl port-forward` just now.
const tunnelPatience = 15 * time.Second

// FirstKeys are the keys of a region's first operator, if a program bootstraps the region for a person. They follow
// from one secret, so that one invitation code can hand them over. See [IsPrepared].
//
// The recovery key is not among them, so it can still remove the operator if that invitation code leaks.
type FirstKeys struct {
	Operator, Login *pci.PrivateKey
}

// DeriveFirstKeys returns the keys that follow from a secret. Neither reveals the other.
func DeriveFirstKeys(secret [32]byte) FirstKeys {
	derive := func(purpose grant.Purpose) *pci.PrivateKey {
		mac := hmac.New(sha256.New, secret[:])
		mac.Write([]byte("bizra-first-keys-v1:" + purpose))
		return pci.NewKeyFromSeed([32]byte(mac.Sum(nil)))
	}

	return FirstKeys{Operator: derive(grant.OperatorKey), Login: derive(grant.LoginKey)}
}

// IsPrepared reports whether a bootstrap invitation code is for a region that exists already. Its secret then yields
// the [FirstKeys], and so is as sensitive as the operator key.
func IsPrepared(line *connect.Invitation) bool { return line.Bootstrap && line.Document != [32]byte{} }

// takeOver is [Bootstrapper.Login] for a prepared region. It stores the keys, and sends none of them.
func (f *Bootstrapper) takeOver(ctx context.Context) (*login.Context, error) {
	line := f.Invitation
	doc, err := f.fetchDocument(ctx)
	if err != nil {
		return nil, err
	}

	keys := DeriveFirstKeys(line.Secret)
	listed, ok := doc.Region(line.Region)
	if !ok || !listed.IsOperator(keys.Operator.Public()) {
		return nil, fmt.Errorf("%w: the region's keys do not match this login code", ErrRefused)
	}

	own, err := f.Begin(login.Request{
		Federation: line.Federation,
		Region:     line.Region,
		Role:       string(grant.Operator),
		Invitation: line.String(),
		LoginKey:   keys.Login,
		SecondKey:  keys.Operator,
	})
	if err != nil {
		return nil, err
	}

	// A repeated login keeps the documents and addresses that the context has learned since.
	if !own.Pending() {
		return own, f.Store.Use(own.Name)
	}

	err = own.Finish(&connect.Profile{
		Document:  doc,
		Region:    own.Region,
		Name:      outcome.OperatorID(keys.Operator.Public()),
		Role:      grant.Operator,
		Addresses: line.Addresses,
	})
	return own, err
}

func (f *Bootstrapper) fetchDocument(ctx context.Context) (*federation.Document, error) {
	for deadline := time.Now().Add(tunnelPatience); ; {
		doc, err := f.Invitation.FetchDocument(ctx, connect.Options{})
		mayPass := errors.Is(err, connect.ErrUnreachable) && time.Now().Before(deadline)
		if !mayPass || periodic.Sleep(ctx, pollInterval) != nil {
			return doc, err
		}
	}
}
