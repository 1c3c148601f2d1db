package integration_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/verify"
)

// A bundle can be checked without a node: the federation document is enough.
func Example_offline() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	node, err := nodetest.Start(ctx) // in your program: a node of your region
	if err != nil {
		panic(err)
	}

	c, err := client.New(client.Config{URLs: []string{node.URL}})
	if err != nil {
		panic(err)
	}

	key, err := pci.GenerateKey()
	if err != nil {
		panic(err)
	}

	payload, err := client.ParsePayload([]byte(`{"action": "session.open", "data": {"session": "build-17"}}`))
	if err != nil {
		panic(err)
	}

	proof, err := c.Complete(ctx, payload, client.Sender{Key: key, AgentID: "builder"})
	if err != nil {
		panic(err)
	}

	receipt, err := c.Submit(ctx, proof.Canonical())
	if err != nil {
		panic(err)
	}

	text, err := c.Bundle(ctx, receipt.Digest, true)
	if err != nil {
		panic(err)
	}
	if err := node.Stop(); err != nil { // no node is needed from here on
		panic(err)
	}

	trust, err := verify.NewTrust(node.Document.Canonical(), "")
	if err != nil {
		panic(err)
	}

	verdict, err := trust.Verify(text)
	if err != nil {
		panic(err)
	}

	fmt.Println("valid:", verdict.Valid())
	fmt.Println(verdict.Entry.Envelope.Payload.Action, "by", verdict.Entry.Envelope.Sender.AgentID)
	_, err = trust.Verify(bytes.Replace(text, []byte("build-17"), []byte("build-18"), 1))
	fmt.Println("changed:", errors.Is(err, certificate.ErrInvalid))
	// Output:
	// valid: true
	// session.open by builder
	// changed: true
}
