package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/checkpoint"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/p2p"
)

// lie signs a checkpoint that contradicts another one, with the keys in a voter's home, and sends it to a voter of another region. It
// returns the regions against which that voter then has evidence. A thief of the home could do the same.
func lie(ctx context.Context, home, signedFile, forgedFile, address string) (evidence string, err error) {
	h, err := node.OpenHome(home)
	if err != nil {
		return "", err
	}
	signed, err := os.ReadFile(signedFile) //nolint:gosec // the caller's file
	if err != nil {
		return "", err
	}
	c, err := fsm.UnverifiedCheckpoint(signed)
	if err != nil || h.Keys.Log == nil || c.Region() != h.Identity.Region {
		return "", errors.Join(fmt.Errorf("%s must be a signed checkpoint of a region, and %s the home of one of its voters", signedFile, home), err)
	}
	c.Root = sha256.Sum256(c.Root[:])
	forged, err := checkpoint.Sign(c, h.Keys.Log)
	if err == nil {
		err = os.WriteFile(forgedFile, forged, 0o600)
	}
	if err != nil {
		return "", err
	}
	host, err := p2p.NewHost(p2p.Config{Key: h.NodeKey})
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, host.Close()) }()
	to, err := p2p.ParseAddress(address)
	if err == nil {
		err = host.Connect(ctx, to)
	}
	if err != nil {
		return "", err
	}
	message := attest.Message{Kind: attest.KindCheckpoint, Document: h.Document.Version, Payload: forged}
	request := &attest.Exchange{Version: 1, Region: h.Identity.Region, Document: h.Document.Version, Messages: [][]byte{message.Encode()}}
	var response attest.Exchange
	err = p2p.CallLimit(ctx, host, to.ID, p2p.ProtocolAttest, attest.ExchangeBytesMax+32<<10, request, &response)
	return strings.Join(response.Evidence, ", "), err
}
