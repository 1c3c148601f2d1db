package verify_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/sdk/go/verify"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestFindRestart_MarksBundleFromBeforeRestart(t *testing.T) {
	r := testregion.New(t, fsmtest.New(1, 1), "a")
	bundleOfVersion1 := check.Must(r.Bundle(r.Seal(), 0, "").Marshal())
	trusted := r.Fed.Next(fsmtest.Stricter).Document

	trusted.LastRestart = 1
	check.Equal(t, verify.FindRestart(bundleOfVersion1, trusted), &verify.Restart{Version: 1})

	trusted.LastRestart = 2
	check.Equal(t, verify.FindRestart(bundleOfVersion1, trusted), &verify.Restart{Version: 2, Earlier: true})
}
