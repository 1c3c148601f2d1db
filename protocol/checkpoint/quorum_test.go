package checkpoint_test

import (
	"bytes"
	"strings"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestCheckQuorum_RejectsNonCanonicalForms(t *testing.T) {
	fed := fsmtest.New(4, 1)
	valid := string(fed.Certificate("b", 7, tlog.Hash{1}, 1000))
	body, signatures, _ := strings.Cut(valid, "\n\n")
	c, err := checkpoint.ParseBody([]byte(body + "\n"))
	if err != nil {
		t.Fatal(err)
	}

	for name, text := range map[string]string{
		"unchanged":                 valid,
		"without the body":          signatures,
		"without a dash":            strings.Replace(valid, "— ", "", 1),
		"with a carriage return":    strings.TrimSuffix(valid, "\n") + "\r\n",
		"with an unterminated line": valid + strings.TrimSuffix(string(testregion.Cosign(t, fed, c)["d"]), "\n"),
	} {
		if _, err := c.CheckQuorum([]byte(text), fed.Document); (err == nil) != (text == valid) {
			t.Errorf("CheckQuorum of a certificate %s: %v, want valid: %t", name, err, text == valid)
		}
	}
}

func TestCheckQuorum_RejectsForgedSignature(t *testing.T) {
	fed := fsmtest.New(4, 1)
	valid := fed.Certificate("b", 7, tlog.Hash{1}, 1000)
	c, err := checkpoint.ParseUnverified(valid)
	check.NoError(t, err)
	_, err = c.CheckQuorum(valid, fed.Document)
	check.NoError(t, err)

	for _, line := range bytes.Split(valid, []byte("— "))[1:] {
		forged := bytes.Replace(valid, line, fsmtest.ForgeNote(line), 1)
		if cosigners, err := c.CheckQuorum(forged, fed.Document); err == nil || cosigners != nil {
			t.Errorf("CheckQuorum with a forgery of %q = %v, %v; want an error", line, cosigners, err)
		}
	}
}
