package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"strings"
	"testing"
	"time"
)

// TestInterruptedDoctor checks that Ctrl-C is not reported as a fault of an agent CLI.
func TestInterruptedDoctor(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("BIZRA_HOME", "")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	var out strings.Builder
	run(ctx, []string{"doctor", "--cli", "claude"}, strings.NewReader(""), &out, &out)
	if want := "bizra: " + errInterrupted.Error() + "\n"; out.String() != want {
		t.Errorf("an interrupted doctor printed %q, want %q", out.String(), want)
	}
}

// interrupter is a user who presses Ctrl-C at the first output.
type interrupter struct {
	strings.Builder
	cancel context.CancelFunc
}

func (w *interrupter) Write(p []byte) (int, error) {
	w.cancel()
	return w.Builder.Write(p)
}

// TestDoctorSaysWhatItChecks: the line comes before the check, so the user can still interrupt it.
func TestDoctorSaysWhatItChecks(t *testing.T) {
	folder := t.TempDir()
	t.Setenv("HOME", t.TempDir())
	t.Setenv("BIZRA_HOME", "")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var out strings.Builder
	errOut := &interrupter{cancel: cancel}
	run(ctx, []string{"doctor", "--cli", "claude", folder}, strings.NewReader(""), &out, errOut)
	want := "checking Claude Code in " + folder + "; this can take up to 90 s\nbizra: " + errInterrupted.Error() + "\n"
	if errOut.String() != want || out.Len() > 0 {
		t.Errorf("doctor printed %q and, on stderr, %q; want only %q on stderr", out.String(), errOut.String(), want)
	}
}

// TestDoctorOfACertificate checks certificates that have expired or will expire soon.
func TestDoctorOfACertificate(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Now()
	for name, c := range map[string]struct {
		from, until time.Time
		err         error
		state, says string
	}{
		"good":         {now.Add(-day), now.Add(90 * day), nil, stateOK, "valid until"},
		"ends soon":    {now.Add(-day), now.Add(certificateSoon - time.Hour), nil, stateWarning, "valid until"},
		"expired":      {now.Add(-9 * day), now.Add(-day), nil, stateFault, "it expired on"},
		"begins later": {now.Add(day), now.Add(90 * day), nil, stateFault, "it is valid only from"},
		"unreadable":   {now, now, errors.New("open tls.key: permission denied"), stateFault, "permission denied"},
	} {
		check := &nodeCheck{}
		leaf := check.certificate(&tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			return &tls.Certificate{Leaf: &x509.Certificate{NotBefore: c.from, NotAfter: c.until}}, c.err
		}})
		if len(check.findings) != 1 {
			t.Fatalf("%s: %+v, want one finding", name, check.findings)
		}
		f := check.findings[0]
		if f.State != c.state || !strings.Contains(f.Text, c.says) || (f.Do == "") != (c.state == stateOK) || (leaf == nil) != (c.err != nil) {
			t.Errorf("%s: %+v, want %s, %q, and what to do", name, f, c.state, c.says)
		}
	}
}
