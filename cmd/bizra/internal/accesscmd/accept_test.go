package accesscmd

import (
	"testing"

	"github.com/bizra/bizra/sdk/wire"
)

func TestClaimedHost_PrefersRemoteAddress(t *testing.T) {
	const published = "/dns4/localhost/tcp/4421"

	for want, addresses := range map[string][]string{
		", at 10.0.0.5":  {published, "/ip4/127.0.0.1/tcp/4420", "/ip4/10.0.0.5/tcp/4420"},
		", at localhost": {published},
		"":               nil,
	} {
		if got := claimedHost(&wire.Grant{Addresses: addresses}); got != want {
			t.Errorf("claimedHost(%q) = %q, want %q", addresses, got, want)
		}
	}
}
