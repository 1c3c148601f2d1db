// Package userhome locates the bizra home directory, normally ~/.bizra, and expands ~/ in paths.
package userhome

import (
	"fmt"
	"os"
	"path/filepath"
)

// Env is the environment variable with the path of the hooks' home.
const Env = "BIZRA_HOME"

// FileSigned is the file in a home with the settings that the approver has signed.
const FileSigned = "signed.json"

// FileSocket is the socket in a home on which the service of `bizra up` serves the HTTP API.
const FileSocket = "node.sock"

// FileServiceLock is the file in a home that the service of `bizra up` locks. It stays when the service stops.
const FileServiceLock = "service.lock"

// Dir returns the path of the user's home for hooks: $BIZRA_HOME, otherwise ~/.bizra.
func Dir() (string, error) {
	if dir := os.Getenv(Env); dir != "" {
		dir, err := ResolvePath(dir)
		if err != nil {
			return "", fmt.Errorf("%s: %w", Env, err)
		}
		return filepath.Abs(dir)
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return "", fmt.Errorf("find the home directory: %w: set %s", err, Env)
	}
	return filepath.Join(home, ".bizra"), nil
}

// ForHook returns the home for a hook without --data-dir. If an agent CLI runs the hook and ~/.bizra has signed
// settings, it ignores $BIZRA_HOME. Otherwise a variable in the settings of a project could replace them.
func ForHook(cli string) (string, error) {
	if user, err := os.UserHomeDir(); err == nil && cli != "" && os.Getenv(Env) != "" {
		dir := filepath.Join(user, ".bizra")
		if _, err := os.Stat(filepath.Join(dir, FileSigned)); err == nil {
			return dir, nil
		}
	}
	return Dir()
}
