package connect_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/wire"
)

// An agent joins with the invitation in $BIZRA_INVITATION, and submits a tool call. Package sdk/go/integration runs
// this example against a node.
func Example() {
	ctx := context.Background()
	inv, err := connect.ReadInvitation("")
	if err != nil {
		log.Fatal(err)
	}
	profile, err := connect.Join(ctx, inv, connect.JoinOptions{})
	if err != nil {
		log.Fatal(err)
	}

	conn, err := profile.Connect(connect.Options{})
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Leave()

	region, err := conn.Client(client.Config{})
	if err != nil {
		fmt.Println(err)
		return
	}

	session, err := region.OpenSession(ctx, "build-17", profile.Sender())
	if err == nil {
		defer session.Close(ctx)

		call := client.Action{Tool: "Bash", Input: map[string]any{"command": "make test"}}
		_, err = session.Do(ctx, call, func(context.Context) error { return nil }) // run the command here
	}
	if errors.Is(err, wire.ErrAccessEnded) {
		fmt.Println("ask an operator for a new invitation")
	} else if err != nil {
		fmt.Println(err)
	}
}

// A program that keeps its identity stores its key before it joins, and its profile afterward.
func ExampleProfile_Save() {
	inv, err := connect.ReadInvitation("invitation.txt")
	if err != nil {
		log.Fatal(err)
	}
	key, err := pci.LoadKey("agent.key") // from `bizra keygen`
	if err != nil {
		log.Fatal(err)
	}

	profile, err := connect.Join(context.Background(), inv, connect.JoinOptions{Key: key})
	if err != nil {
		log.Fatal(err)
	}
	if err := profile.Save("profile.json"); err != nil {
		log.Fatal(err)
	}
}

// After a restart, a program connects with its saved profile. It does not wait for the region.
func ExampleLoadProfile() {
	profile, err := connect.LoadProfile("profile.json")
	if err != nil {
		log.Fatal(err)
	}
	if profile.Key, err = pci.LoadKey("agent.key"); err != nil {
		log.Fatal(err)
	}

	conn, err := profile.Connect(connect.Options{})
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()

	fmt.Println("connected as", profile.Name)
}

func ExampleParseInvitation() {
	text := (&connect.Invitation{ // `bizra invite agent` prints such a text
		Role:       grant.Agent,
		Federation: "acme",
		Region:     "eu",
		Addresses:  []string{"/ip4/192.0.2.1/tcp/4420/p2p/12D3KooWSGMiMRAHZ9gzhUrLy3zMUkorUDDxAuJXBtXn8iThaUKp"},
	}).String()

	inv, err := connect.ParseInvitation(text)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(inv.Role, "in", inv.Federation+"/"+inv.Region)

	_, err = connect.ParseInvitation(text[:len(text)-1])
	fmt.Println("truncated:", errors.Is(err, connect.ErrInvalidInvitation))
	// Output:
	// agent in acme/eu
	// truncated: true
}
