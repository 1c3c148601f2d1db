package act_test

import (
	"testing"

	"github.com/bizra/bizra/guard/internal/act"
)

func TestPeople_DetectsBroadcastsAndMessagingAPIs(t *testing.T) {
	for text, want := range map[string]bool{
		"hello #general":    true,
		"<!channel> x":      true,
		`\u003c!here\u003e`: true,
		"hello #dev":        false,
		"":                  false,
	} {
		if act.AddressesEverybody(text) != want {
			t.Errorf("Everybody(%q) is %t", text, !want)
		}
	}
	for address, want := range map[string]bool{"https://api.resend.com/emails": true, "https://api.acme.dev/x": false} {
		if act.PostsMessage(address) != want {
			t.Errorf("Posts(%q) is %t", address, !want)
		}
	}
}
