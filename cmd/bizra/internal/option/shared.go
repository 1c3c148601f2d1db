package option

import (
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/sdk/wire"
)

// AddLogLevel adds --log-level, with the default otherwise.
func AddLogLevel(cmd *cobra.Command, log *string, otherwise string) {
	cmd.Flags().StringVar(log, "log-level", otherwise, "log level: debug, info, warn or error (logs go to standard "+
		"error)")
	Restrict(cmd, "log-level", log,
		"must be debug, info, warn or error", func(text string) bool {
			return new(slog.Level).UnmarshalText([]byte(text)) == nil
		})
}

// LogLevel returns the level in a flag from [AddLogLevel].
func LogLevel(name string) (level slog.Level) {
	_ = level.UnmarshalText([]byte(name)) // see AddLogLevel
	return level
}

// AddPageLimit adds the flags of a list. Without --limit, the command reads all pages.
func AddPageLimit(cmd *cobra.Command, limit *int) {
	AddLimit(cmd, limit, fmt.Sprintf("maximum number of results, 1 to %d (default: all)", wire.PageItemsMax))
}

// AddLimit adds --limit, for at most one page of a list.
func AddLimit(cmd *cobra.Command, limit *int, usage string) {
	cmd.Flags().IntVar(limit, "limit", 0, usage)
	Restrict(cmd, "limit", limit, fmt.Sprintf("must be between 1 and %d", wire.PageItemsMax),
		Between(0, wire.PageItemsMax))
}

// ParseTime parses the value of a flag. An empty value is not an error.
func ParseTime(name, text string) (time.Time, error) {
	at, err := format.ParseTime(text, time.Now())
	if err != nil && text != "" {
		return at, usage.Errorf("--%s: %w", name, err)
	}
	return at, nil
}

// AddBackup adds --backup, for commands that read a ledger from a node or from a backup.
func AddBackup(cmd *cobra.Command, backup *string) {
	cmd.Flags().StringVar(backup, "backup", "", "read from this backup directory instead of a node")
	Restrict(cmd, "backup", backup, "must be a backup directory, and cannot be combined with --node",
		func(dir string) bool {
			_, err := os.Stat(dir)
			return err == nil && !IsGiven(cmd, "node")
		})
}

// AddTeams adds --teams. subject continues the help after "teams for".
func AddTeams(cmd *cobra.Command, teams *[]string, subject string) {
	cmd.Flags().StringSliceVar(teams, "teams", nil, "comma-separated team `names` for "+subject)
}

// AddVoters adds --voters, the size of a new region.
func AddVoters(cmd *cobra.Command, voters *int, usage string) {
	cmd.Flags().IntVar(voters, "voters", 3, usage)
	Restrict(cmd, "voters", voters, "must be 1, 3 or 5", OneOf(1, 3, 5))
}

// AddCredits adds a flag with an amount of credits.
func AddCredits(cmd *cobra.Command, text *string, name, help string) {
	cmd.Flags().StringVar(text, name, "", help)
	AddCheck(cmd, func() error {
		if _, err := market.ParseCredits(*text); err != nil && *text != "" {
			return usage.Errorf("--%s: %w", name, err)
		}
		return nil
	})
}

// Credits returns the amount in a flag from [AddCredits]. given is false if the flag is missing.
func Credits(text string) (micro int64, given bool) {
	micro, err := market.ParseCredits(text)
	return micro, err == nil
}

// ResourceRule tells the user which names of resources are valid.
func ResourceRule() string {
	var names []string
	for _, r := range market.ResourcesByName() {
		names = append(names, r.String())
	}
	return "must be one of " + strings.Join(names, ", ")
}
