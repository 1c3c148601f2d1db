package secret_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/guard/secret"
)

func TestHasPersonalID(t *testing.T) {
	for text, want := range map[string]bool{
		"card 4242 4242 4242 4242":              false, // the sample of a payment service
		"credit card 5425 2334 3010 9903":       true,
		"order 5425233430109903":                false, // nothing says that it is a card
		"IBAN DE89370400440532013000":           false, // the standard's own sample
		"IBAN DE89 7015 0000 1004 2133 77":      true,
		"ssn 412-53-7781":                       true,
		"phone 412-53-7781":                     false,
		"CPF 529.982.247-25":                    true,
		"CPF 529.982.247-26":                    false,
		"version 1.2.3, released on 2026-12-20": false,
	} {
		if got := secret.HasPersonalID(text); got != want {
			t.Errorf("%q: got %v", text, got)
		}
	}
}

func TestHasPersonalID_PaddingHidesNothing(t *testing.T) {
	for padding, id := range map[string]string{
		"card 4242 4242 4242 4242, ":    "5425 2334 3010 9903",
		"IBAN DE89370400440532013000, ": "DE89 7015 0000 1004 2133 77",
		"ssn 000-00-0000, ":             "412-53-7781",
		"CPF 529.982.247-26, ":          "529.982.247-25",
	} {
		if !secret.HasPersonalID(strings.Repeat(padding, 1000) + id) {
			t.Errorf("%s is not found after 1,000 times %q", id, padding)
		}
	}
}
