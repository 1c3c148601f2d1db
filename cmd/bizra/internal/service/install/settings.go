package install

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/service/localapi"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/internal/usertext"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/storage/otlp"
)

// UnprotectedWarning says what it means that the user has chosen no passphrase.
const UnprotectedWarning = "NOT protected: without a passphrase, any program running as you can weaken your rules; " +
	"run `bizra up --approver` in a terminal"

// SignSettings signs the changes of the settings that the user has made by hand, and returns their names.
func SignSettings(ctx context.Context, cfg Config, home *homedir.Home) ([]string, error) {
	if !home.IsProtected() {
		return nil, errors.New("your settings are " + UnprotectedWarning)
	}

	rules, err := home.Policy()
	if err != nil {
		return nil, err
	}

	changes := home.ChangesToSign(rules)
	if err := home.CheckDocuments(changedNames(changes)...); err != nil {
		return nil, err
	}

	cfg.User.NoteChanges("to sign", changes)
	key, err := cfg.settingsKey(home)
	if err != nil {
		return nil, err
	}
	if err := home.Sign(key, rules, changedNames(changes)...); err != nil {
		return nil, err
	}
	return changedNames(changes), cfg.restartIfRunning(ctx)
}

// SetMode sets [settings.Config.Mode]. The mode observe needs the user's signature.
func SetMode(cfg Config, home *homedir.Home, mode string) error {
	if mode != settings.Enforce && mode != settings.Observe {
		return usage.Errorf("invalid mode %q: must be %s or %s", mode, settings.Enforce, settings.Observe)
	}

	change := func() error { return home.Configure(func(c *settings.Config) { c.Mode = mode }) }
	if mode == settings.Enforce {
		return change()
	}

	err := cfg.changeAndSign(home, change, settings.SettingMode)
	if err == nil && home.Config.Mode != mode {
		cfg.User.Note("The mode is still enforce because other changes are unsigned. Run `bizra status` to list them.")
	}
	return err
}

// SetReceiver makes the service send calls to a log receiver, which needs the user's signature. With nil, it sends
// none.
func SetReceiver(ctx context.Context, cfg Config, home *homedir.Home, to *otlp.Receiver) (err error) {
	path := cfg.Dir.Path(settings.FileReceiver)
	if to == nil {
		err = errors.Join(durable.RemoveIfExists(path), home.Withdraw(settings.SettingReceiver))
	} else if err = usage.Mark(to.Validate()); err == nil {
		err = cfg.changeAndSign(home, func() error {
			text, err := json.Marshal(to)
			if err != nil {
				return err
			}
			return errors.Join(durable.Replace(path, append(text, '\n')), home.Reload())
		}, settings.SettingReceiver)
	}

	if err != nil {
		return err
	}
	return cfg.restartIfRunning(ctx)
}

// settingsKey asks for the passphrase of the key that signs the settings. It returns nil if the user has never chosen
// one.
func (h Config) settingsKey(home *homedir.Home) (pci.Signer, error) {
	if !home.IsProtected() {
		return nil, nil //nolint:nilnil // there is nothing to sign with
	}
	if !h.Dir.Has(settings.FileApprover) {
		return nil, settings.ErrOtherApprover
	}

	key, err := localapi.OpenApproverKey(home.ApproverPath(), func() ([]byte, error) {
		return h.User.Passphrase("Passphrase for " + format.Tilde(home.ApproverPath()) + ": ")
	})
	if err != nil {
		return nil, fmt.Errorf("this change requires your signature: %w", err)
	}
	if !home.IsApprover(key.Public()) {
		return nil, settings.ErrOtherApprover
	}
	return key, nil
}

// changeAndSign makes a change of the named settings and signs it. It asks for the passphrase before it changes
// anything.
func (h Config) changeAndSign(home *homedir.Home, change func() error, names ...string) error {
	key, err := h.settingsKey(home)
	if err != nil {
		return err
	}
	if err := change(); err != nil || key == nil {
		return err
	}
	return home.Sign(key, nil, names...)
}

func changedNames(changes []settings.Change) []string {
	names := []string{}
	for _, c := range changes {
		names = append(names, c.Setting)
	}
	return names
}

// signTeam signs the name of this machine. If the team has changed, it also signs the team and its document.
func (h *installation) signTeam(key pci.Signer) error {
	if err := h.home.Reload(); err != nil || key == nil {
		return err
	}
	if !slices.Contains(changedNames(h.home.UnsignedChanges(nil)), settings.SettingTeam) {
		return h.home.Sign(key, nil, settings.SettingName)
	}

	// These rules count only without a team. An agent may have changed the idle region of this machine.
	rules := settings.DefaultPolicy()
	return h.home.Sign(key, rules, settings.SettingName, settings.SettingTeam)
}

// AddBackend adds a backend to the user's models.yaml, and signs the file. It refuses a file with other changes, which
// an agent may have made.
func AddBackend(cfg Config, home *homedir.Home, name, tier, address string) error {
	if slices.Contains(changedNames(home.UnsignedChanges(nil)), settings.SettingModels) {
		return errors.New(settings.FileModels + " has unsigned changes: review and sign them with `bizra hook " +
			"sign`, or revert them")
	}

	path := cfg.Dir.Path(settings.FileModels)
	text, err := os.ReadFile(path) //nolint:gosec // in the user's home
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if text, err = models.Add(usertext.Decode(text), name, tier, address); err != nil {
		return fmt.Errorf("add the backend to %s: %w", format.Tilde(path), err)
	}
	save := func() error { return errors.Join(durable.Replace(path, text), home.Reload()) }
	return cfg.changeAndSign(home, save, settings.SettingModels)
}

// SetPersonalRules replaces the person's layer of rules with a valid text. The user signs it, so that no agent can
// remove a rule.
func SetPersonalRules(cfg Config, home *homedir.Home, text []byte) error {
	return cfg.changeAndSign(home, func() error {
		return errors.Join(durable.Replace(home.Path(settings.FileRules), text), home.Reload())
	}, settings.SettingOwnRules)
}
