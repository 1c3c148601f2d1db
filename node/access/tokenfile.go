package access

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
)

// AddToken adds the line from [NewToken] to a file, and creates the file if necessary. The file has no secrets, and the
// node's user must be able to read it.
func AddToken(path, line string) error {
	was, err := os.ReadFile(path) //nolint:gosec // the operator chose the path
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read the token file: %w", err)
	}
	if len(was) > 0 && was[len(was)-1] != '\n' {
		line = "\n" + line
	}
	if _, err := ParseTokens(append(was, line...)); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}

	f, err := os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644) //nolint:gosec // see above
	if err == nil {
		_, err = f.WriteString(line)
		err = errors.Join(err, f.Sync(), f.Close())
	}
	if err != nil {
		return fmt.Errorf("write the token file: %w", err)
	}
	return nil
}
