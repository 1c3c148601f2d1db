package setup

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/go/connect/login"
	"github.com/bizra/bizra/test/kit/check"
)

// This test needs real hosts: in memory, nobody can respond at another's address.
func TestBootstrapper_SendsNoSecretToImpostor(t *testing.T) {
	check.E2E(t)

	impostor, err := p2p.NewHost(p2p.Config{Key: newTestKey(), Listen: []string{"/ip4/127.0.0.1/tcp/0"}})
	if err != nil {
		t.Fatal(err)
	}
	defer impostor.Close()

	steal := func(context.Context, peer.ID, *request) (*response, error) {
		t.Error("a server with another key has received the secret")
		return nil, refuse("thanks")
	}
	defer p2p.Serve(impostor, p2p.NewAccess(p2p.AccessConfig{}), p2p.ProtocolBootstrap, p2p.Limits{}, steal).Close()

	address := fmt.Sprintf("%s/p2p/%v", impostor.Addrs()[0], p2p.PeerID(newTestKey().Public()))
	bootstrapper := Bootstrapper{Invitation: &connect.Invitation{Addresses: []string{address}}, NewHost: p2p.NewHost}
	bootstrapper.Store = login.Store(t.TempDir())
	if _, err := bootstrapper.Login(t.Context()); err == nil || !strings.Contains(err.Error(), "cannot reach the server") {
		t.Errorf("a login at a false server: %v, want that it cannot reach the true one", err)
	}
}

func TestBootstrapper_RejectsAlteredDocument(t *testing.T) {
	thief := federation.Key{9}
	for name, change := range map[string]func(*federation.Document, *federation.Region){
		"nothing":      func(*federation.Document, *federation.Region) {},
		"operator":     func(_ *federation.Document, r *federation.Region) { r.Operators = append(r.Operators, thief) },
		"recovery key": func(_ *federation.Document, r *federation.Region) { r.RecoveryKey = thief },
		"login":        func(_ *federation.Document, r *federation.Region) { r.Logins[0].Key = thief },
		"voter":        func(_ *federation.Document, r *federation.Region) { r.Voters[0].NodeKey = thief },
		"name":         func(d *federation.Document, _ *federation.Region) { d.Name = "other" },
		"rules":        func(d *federation.Document, _ *federation.Region) { d.Constitution.Limits.OpenRegistration = true },
	} {
		bootstrapper := Bootstrapper{Invitation: &connect.Invitation{Federation: "acme", Region: "eu"}, serverKey: federation.Key{6}}
		req := validRequest(t, federation.Key{1})
		keys := keyringOf(req.Consents, federation.Key{4}, federation.Key{5})
		doc, err := firstDocument("acme", req.Constitution, keys.region("eu", bootstrapper.serverKey, nil))
		if err != nil {
			t.Fatal(err)
		}
		change(doc, &doc.Regions[0])

		for _, joins := range []bool{false, true} {
			valid := name == "nothing" || (joins && name == "rules")
			if err := bootstrapper.checkDocument(doc, &storedRequest{Request: req, Joins: joins}); (err == nil) != valid {
				t.Errorf("the server changes %s, joins = %v: got %v, want valid = %v", name, joins, err, valid)
			}
		}
	}
}
