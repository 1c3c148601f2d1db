package settings

import (
	"errors"
	"io"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

func TestSignature_OfAnotherKeyIsRejected(t *testing.T) {
	home := newSignedHome(t)
	other, err := pci.GenerateKey()
	check.NoError(t, err, homefile.WriteDurably(home.ApproverPath(), []byte("another")))
	check.NoError(t, home.Configure(func(c *Config) { c.Mode = Observe }))
	if err := home.Sign(other, nil, SettingMode, SettingApprover); !errors.Is(err, ErrOtherApprover) {
		t.Errorf("signing with another key: %v, want %v", err, ErrOtherApprover)
	}

	data := homefile.Marshal(signedSettings{Serial: 99, Settings: home.fileValues, Rules: DefaultPolicy()})
	signature, err := other.Sign(append([]byte(signedDomain), data...))
	check.NoError(t, err)
	public := other.Public()
	for _, claimed := range [][]byte{public[:], home.signed.file.Key} {
		forged := signedFile{Key: claimed, Signed: data, Signature: signature[:]}
		check.NoError(t, homefile.WriteJSON(home.Path(fileSigned), forged, false))

		again, err := Open(home.Dir)
		check.NoError(t, err)
		if again.Config.Mode != Enforce {
			t.Errorf("with the signature of another key, the mode is %s, want %s", again.Config.Mode, Enforce)
		}
	}
}

type failingSigner struct{ pci.Signer }

func (failingSigner) Sign([]byte) ([64]byte, error) { return [64]byte{}, io.ErrClosedPipe }

func TestSign_RequiresApprover(t *testing.T) {
	home := newUnsignedHome(t)
	wantError(t, home.SignLayer(fsmtest.Key("approver"), DefaultPolicy(), effect.RegionLayer), "run `bizra up --approver`")
}

func TestSign_KeepsEnforcingAfterError(t *testing.T) {
	home, key := newSignedHome(t), fsmtest.Key("approver")
	check.NoError(t, home.Configure(func(c *Config) { c.Mode = Observe }))
	check.ErrorIs(t, home.Sign(failingSigner{key}, nil, SettingMode), io.ErrClosedPipe)

	blockPath(t, signedPaths(home.Dir)[0])
	wantError(t, home.Sign(key, nil, SettingMode), "failed to store the signed settings")
	wantError(t, home.Withdraw(SettingMode), "failed to store the signed settings")
	check.NoError(t, home.Reload())
	check.Equal(t, home.Config.Mode, Enforce)
}

func TestSupersedes_RequiresSameKeyAndLaterState(t *testing.T) {
	signed := func(key string, serial uint64, withdrawn ...string) *signedSettings {
		return &signedSettings{Serial: serial, file: signedFile{Key: []byte(key), Withdrawn: withdrawn}}
	}
	old := signed("ada", 2, SettingMode)

	for name, c := range map[string]struct {
		next *signedSettings
		want bool
	}{
		"later serial":       {signed("ada", 3), true},
		"further withdrawal": {signed("ada", 2, SettingMode, SettingRecord), true},
		"earlier serial":     {signed("ada", 1), false},
		"another key":        {signed("eve", 3), false},
		"undone withdrawal":  {signed("ada", 2, SettingOnPass, SettingRecord), false},
	} {
		t.Run(name, func(t *testing.T) { check.Equal(t, c.next.supersedes(old), c.want) })
	}
}

func TestAccepts_RequiresSignedValue(t *testing.T) {
	protected := Settings{signed: &signedSettings{Settings: settingValues{SettingReceiver: "ours"}}}
	check.Equal(t, protected.Accepts(SettingReceiver, "ours"), true)
	check.Equal(t, protected.Accepts(SettingReceiver, "theirs"), false)
}

func TestParseSigned_IgnoresWithdrawalThatNeedsSignature(t *testing.T) {
	home := newSignedHome(t)
	file := home.signed.file
	file.Withdrawn = []string{SettingMode, SettingName}

	signed := parseSigned(homefile.Marshal(file))
	if signed == nil {
		t.Fatal("the signed settings are rejected, want them accepted")
	}
	check.Equal(t, signed.file.Withdrawn, []string{SettingMode})
	check.Equal(t, signed.Settings[SettingName], home.Config.Name)
}
