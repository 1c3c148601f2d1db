package settings

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/user"
	"strings"
	"unicode/utf8"

	"github.com/bizra/bizra/internal/usertext"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
)

// Values of [Config.Mode].
const (
	Enforce = "enforce" // denied calls do not run
	Observe = "observe" // every call runs; the log has the decisions
)

// Values of [Config.Record].
const (
	RecordDigest = "digest" // keyed digests of inputs and results
	RecordFull   = "full"   // also their text, beside the proof; the region stores it, and an operator can erase it
)

// Values of [Config.OnPass].
const (
	PassDefer = "defer" // the CLI asks the user as it would without the hook
	PassAllow = "allow" // the CLI does not ask
)

const configVersion = 2

// Config configures a home. It is stored in [FileConfig].
type Config struct {
	Version int      `json:"version"`
	Mode    string   `json:"mode"`    // [Enforce] or [Observe]
	Nodes   []string `json:"nodes"`   // URLs of nodes of one region, in order of preference
	Name    string   `json:"name"`    // prefix of each agent_id, such as "ada-workstation"
	Person  string   `json:"person"`  // responsible for the agents, such as "ada@workstation"; it is in every proof
	Record  string   `json:"record"`  // what the region gets of inputs and results: [RecordDigest] or [RecordFull]
	OnPass  string   `json:"on_pass"` // response to a harmless call: [PassDefer] or [PassAllow]

	Keep    string `json:"keep,omitempty"`    // how long records are kept, such as "90d"; "": forever
	Archive string `json:"archive,omitempty"` // directory of the backup that must have them first, or "none"

	Standalone bool `json:"standalone,omitempty"` // the home has no user; see [OpenStandalone]
	Local      bool `json:"local,omitempty"`      // the home began with [MakeLocal]; see [Settings.IsLocal]
}

// withDefaults returns the configuration with a default in each empty field that has one.
func (c Config) withDefaults() Config {
	if len(c.Nodes) == 0 {
		c.Nodes = []string{"http://127.0.0.1:8420"}
	}
	if c.Name == "" {
		c.Name = machineName()
	}
	if c.Person == "" {
		host, _ := os.Hostname() // without a host name, the user's name is enough
		c.Person = UserName() + "@" + host
	}

	c.Version = cmp.Or(c.Version, configVersion)
	c.Mode = cmp.Or(c.Mode, Enforce)
	c.Record = cmp.Or(c.Record, RecordDigest)
	c.OnPass = cmp.Or(c.OnPass, PassDefer)
	return c
}

// encode returns the content of [FileConfig].
func (c Config) encode() []byte {
	text, _ := json.MarshalIndent(c, "", "  ") // strings and numbers can always be encoded
	return append(text, '\n')
}

const (
	nameBytesMax   = 64
	personBytesMax = 200
)

// machineName returns "user-host" in lowercase letters, digits and '-'.
func machineName() string {
	host, _ := os.Hostname() // without a host name, the user's name is enough
	host, _, _ = strings.Cut(host, ".")
	return cmp.Or(PlainName(UserName()+"-"+host), "agent")
}

// UserName asks the system for the name of this process's user. This can be slow, so hooks read the name from their
// configuration.
func UserName() string {
	if u, err := user.Current(); err == nil {
		return u.Username
	}
	return os.Getenv("USER")
}

// PlainName reduces a name to lowercase letters, digits and single '-'.
func PlainName(s string) string {
	parts := strings.FieldsFunc(strings.ToLower(s), func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < '0' || r > '9')
	})
	name := strings.Join(parts, "-")
	return strings.Trim(name[:min(len(name), nameBytesMax)], "-")
}

// Validate returns an error that names the first invalid field and says what is valid.
func (c Config) Validate() error {
	for _, f := range []struct{ name, value, one, other string }{
		{"mode", c.Mode, Enforce, Observe},
		{"record", c.Record, RecordDigest, RecordFull},
		{"on_pass", c.OnPass, PassDefer, PassAllow},
	} {
		if f.value != f.one && f.value != f.other {
			return fmt.Errorf("invalid %s %q: must be %s or %s", f.name, f.value, f.one, f.other)
		}
	}

	if c.Version != configVersion {
		return fmt.Errorf("unsupported version %d: this binary supports version %d", c.Version, configVersion)
	}
	hasOtherBytes := strings.Trim(c.Name, "abcdefghijklmnopqrstuvwxyz0123456789-") != ""
	if c.Name == "" || len(c.Name) > grant.NameBytesMax || hasOtherBytes {
		return fmt.Errorf("invalid name %q: must be 1 to %d lowercase letters, digits or hyphens",
			c.Name, grant.NameBytesMax)
	}
	if len(c.Person) > personBytesMax || !utf8.ValidString(c.Person) {
		return fmt.Errorf("invalid person %.40q: must be at most %d bytes of UTF-8", c.Person, personBytesMax)
	}

	_, err := client.New(client.Config{URLs: c.Nodes})
	return err
}

// parseConfig decodes and validates a configuration. It rejects unknown fields, so that a misspelled option is not
// silently ignored.
func parseConfig(data []byte) (Config, error) {
	var c Config
	dec := json.NewDecoder(bytes.NewReader(usertext.Decode(data)))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&c); err != nil {
		return c, err
	}
	if dec.More() {
		return c, errors.New("unexpected data after the JSON object")
	}

	c = c.withDefaults()
	return c, c.Validate()
}
