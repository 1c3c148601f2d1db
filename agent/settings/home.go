package settings

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
)

// Files and directories in a home.
const (
	FileConfig   = "hook.json"
	FileSecret   = "salt.key"
	FileApprover = "approver.key" // encrypted; see package internal/keyfile
	FileReceiver = "otlp.key"     // OTLP receiver; it may hold a token, and agents may not read *.key
	FileTeam     = "team.json"    // region that the user has joined
	FileRules    = "rules.yaml"   // the person's layer of rules
	FileModels   = "models.yaml"  // backends of the gateway
	FilePolicy   = "policy.json"  // copy of the region's rules
	FileStore    = "calls.db"     // see package store
	DirKeys      = "keys"         // keys of the agents

	FileBuiltIn     = "policy-built-in.json"   // used until the first contact with a region
	FileServiceLock = userhome.FileServiceLock // a service locks it while it runs

	fileSigned = "signed.json" // settings that the approver has signed; the thin hook looks for it too
	dirRegion  = "region"      // exists if this machine has its own region

	fileNodeSocket = userhome.FileSocket // where the service offers its region
)

// Home edits the settings of a home, and caches the last version read. Its methods replace that version, so nothing
// else may use the Home meanwhile.
type Home struct{ *Settings }

// Open opens a home. If there is none, it creates one with the default configuration.
func Open(dir string) (*Home, error) {
	home, err := openHome(dir)
	if err != nil {
		return nil, err
	}

	// The URLs in the configuration have been validated, but those of a container's volume come from the environment.
	if _, err := client.New(client.Config{URLs: home.Nodes()}); err != nil {
		return nil, fmt.Errorf("invalid $BIZRA_NODE: %w", err)
	}
	return home, nil
}

func openHome(dir string) (*Home, error) {
	loaded, err := load(dir, &sharedState{settleTime: homefile.SettleTime})
	if err != nil {
		return nil, err
	}
	return &Home{loaded}, nil
}

// Reload reads the settings again. After an error, the Home keeps the old ones.
func (h *Home) Reload() error {
	loaded, err := load(h.Dir, h.shared)
	if err == nil {
		h.Settings = loaded
	}
	return err
}

// Configure changes the configuration for later calls. If the user has an approver key, most changes also need
// [Home.Sign], and a setting that returns to its strictest value loses its signature; see [Home.Withdraw].
func (h *Home) Configure(change func(*Config)) error {
	config := h.Config
	change(&config)
	config.Local = h.IsLocal()
	config = config.withDefaults()
	if err := config.Validate(); err != nil {
		return fmt.Errorf("failed to update the configuration: %w", err)
	}

	if err := homefile.WriteDurably(h.Path(FileConfig), config.encode()); err != nil {
		return err
	}
	if err := h.Reload(); err != nil {
		return err
	}
	return h.Withdraw()
}

// Repair creates what a home lacks. It renames empty or truncated files, and returns a message about each loss.
func Repair(dir string) (losses []string, err error) {
	home := &Settings{Dir: dir}
	if homefile.IsMissing(home.Path(FileSecret)) && !homefile.IsMissing(home.Path(FileStore)) {
		losses = append(losses, home.Path(FileSecret)+" was missing and has been regenerated. "+
			"Digests of earlier calls can only be opened with the old file.")
	}

	for _, path := range append(home.Glob(DirKeys, "*.key"), home.Path(FileConfig), home.Path(FileSecret)) {
		text, err := homefile.ReadOwn(path)
		if err != nil || !isTruncated(path, text) {
			continue // Open reports other errors
		}
		if err := os.Rename(path, path+".damaged"); err != nil {
			return losses, fmt.Errorf("failed to move a corrupt file aside: %w", err)
		}
		losses = append(losses, fmt.Sprintf("%s was damaged and has been recreated. The old file is %[1]s.damaged. "+
			"If you have a backup, restore it.", path))
	}

	return losses, errors.Join(createHome(dir), addChecksumToSecret(home.Path(FileSecret)))
}

// isTruncated reports whether a configuration or a secret ends prematurely, or a key cannot be loaded.
func isTruncated(path string, data []byte) bool {
	switch filepath.Base(path) {
	case FileConfig:
		_, err := parseConfig(data)
		return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
	case FileSecret:
		return len(data) < 2*secretBytes
	}
	_, err := pci.LoadKey(path)
	return err != nil
}

// createHome creates a home. Several processes may do this at the same time, because each file is created atomically.
func createHome(dir string) error {
	if err := durable.MkdirAll(filepath.Join(dir, DirKeys), homefile.DirMode); err != nil {
		return fmt.Errorf("failed to create the bizra home directory: %w", err)
	}
	if err := homefile.WriteOnce(filepath.Join(dir, FileSecret), encodeSecret(randomBytes(secretBytes))); err != nil {
		return err
	}

	// The configuration comes last, so that a home which has one is complete.
	return homefile.WriteOnce(filepath.Join(dir, FileConfig), Config{}.withDefaults().encode())
}
