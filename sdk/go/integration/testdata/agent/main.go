// Command agent joins a region with $BIZRA_INVITATION, submits a proof, and verifies its bundle. A test builds it in a
// module of its own.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/go/verify"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	inv := must(connect.ReadInvitation(""))
	profile := must(connect.Join(ctx, inv, connect.JoinOptions{}))
	conn := must(profile.Connect(connect.Options{}))
	defer conn.Leave()

	region := must(conn.Client(client.Config{}))
	payload := must(client.ParsePayload([]byte(`{"action": "session.open", "data": {"session": "build-17"}}`)))
	proof := must(region.Complete(ctx, payload, profile.Sender()))
	receipt := must(region.Submit(ctx, proof.Canonical()))
	fmt.Println("accepted:", receipt.Accepted())

	// The invitation has the digest of the profile's document, so no node has chosen what to trust.
	trust := must(verify.NewTrust(profile.Document.Canonical(), fmt.Sprintf("%x", inv.Document)))
	bundle := must(region.Bundle(ctx, receipt.Digest, true))
	report := must(trust.Verify(bundle))
	fmt.Println("verified:", report.Entry.Envelope.Payload.Action, "by", report.Entry.Envelope.Sender.AgentID)

	_, err := trust.Verify(bytes.Replace(bundle, []byte("build-17"), []byte("build-18"), 1))
	fmt.Println("forgery found:", errors.Is(err, certificate.ErrInvalid))
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
