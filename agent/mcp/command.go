package mcp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/internal/userhome"
)

// exitTimeout is the time between SIGTERM and SIGKILL.
const exitTimeout = time.Second

// watchdog leads the server's process group, and ends the group when its input ends. Only the proxy holds that pipe, so
// this also works after SIGKILL of the proxy. A parent-death signal would reach no grandchild, and macOS has none.
const watchdog = `trap '' HUP INT TERM; read line; kill -s TERM 0; PATH=/bin:/usr/bin:$PATH sleep 1; kill -s KILL 0`

// isOwnCredential reports whether a variable, as NAME=VALUE, has a credential of bizra, which no server may inherit.
// All options of a node count as credentials, because BIZRA_NODE_JOIN, for example, can contain an invitation.
func isOwnCredential(variable string) bool {
	name, _, _ := strings.Cut(variable, "=")
	return strings.HasPrefix(name, "BIZRA_NODE_") || strings.HasPrefix(name, "BIZRA_") && secret.IsCredentialName(name)
}

// Command returns a server that is a child process. Its standard error goes to stderr. No process of its group survives
// the proxy.
func Command(args []string, stderr io.Writer) Server {
	return func(ctx context.Context, next func() *message, receive func([]byte)) error {
		leader := exec.Command("/bin/sh", "-c", watchdog) //nolint:noctx // it must outlive the context
		leader.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		_, err := leader.StdinPipe()
		if err = errors.Join(err, leader.Start()); err != nil {
			return fmt.Errorf("failed to start the server's watchdog: %w", err)
		}

		signal := func(s syscall.Signal) error { return syscall.Kill(-leader.Process.Pid, s) }
		defer func() {
			_ = signal(syscall.SIGKILL)
			_ = leader.Wait()
		}()

		// StdoutPipe would not do, because Wait closes it before the last lines are read.
		out, serverOut, err := os.Pipe()
		if err != nil {
			return err
		}
		defer out.Close()

		server := exec.CommandContext(ctx, args[0], args[1:]...) //nolint:gosec // the user's command
		server.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pgid: leader.Process.Pid}
		server.Env = slices.DeleteFunc(os.Environ(), isOwnCredential)
		server.Stdout = serverOut
		server.Stderr = stderr
		server.WaitDelay = exitTimeout
		server.Cancel = func() error { return signal(syscall.SIGTERM) }
		in, err := server.StdinPipe()
		if err = errors.Join(err, server.Start(), serverOut.Close()); err != nil {
			return fmt.Errorf("failed to start the server: %w. MCP clients may use a minimal PATH, "+
				"so specify the full path to the executable",
				err)
		}

		// This goroutine ends with the proxy, which may be after this function has returned.
		go func() {
			for m := next(); m != nil; m = next() {
				// The error is dropped, because Wait reports a server that has ended.
				_, _ = in.Write(append(m.line, '\n'))
			}
			_ = in.Close()
		}()

		var reading sync.WaitGroup
		var readErr error
		reading.Go(func() {
			readErr = forEachLine(out, func(line []byte) bool { receive(line); return true })
			if readErr != nil {
				_ = signal(syscall.SIGKILL)
			}
		})

		err = server.Wait()

		// Other processes may hold the pipe, also outside the group.
		_ = signal(syscall.SIGTERM)
		_ = out.SetReadDeadline(time.Now().Add(responseTimeout))
		defer time.AfterFunc(exitTimeout, func() { _ = signal(syscall.SIGKILL) }).Stop()

		reading.Wait()
		if errors.Is(readErr, errTooLong) {
			err = readErr
		}
		if err != nil {
			return fmt.Errorf("server %s exited: %w", args[0], err)
		}
		return nil
	}
}

// DirsIn returns the existing directories that a server's command names, also as in --root=~/notes. The server may
// resolve a relative path from any of them.
func DirsIn(args []string) (dirs []string) {
	for _, arg := range args {
		if strings.HasPrefix(arg, "-") {
			_, arg, _ = strings.Cut(arg, "=")
		}

		// An argument may be a list of directories.
		for _, name := range slices.Compact(append([]string{arg}, strings.Split(arg, ",")...)) {
			if info, err := os.Stat(AbsolutePath(name)); name != "" && err == nil && info.IsDir() {
				dirs = append(dirs, AbsolutePath(name))
			}
		}
	}
	return dirs
}

// AbsolutePath returns the absolute form of a path in a client's settings, or "" if there is none. No shell has
// replaced the ~ in it.
func AbsolutePath(name string) string {
	dir, _ := filepath.Abs(userhome.ExpandTilde(name))
	return dir
}

var (
	launcher = regexp.MustCompile(`^-|=|://|^[A-Z_]+$|` +
		`(^|/)(npx|bunx?|pnpm|dlx|node|deno|uvx?|pipx|python[0-9.]*|docker|podman|go|run|env)$`)
	// runner matches script runners that launcher omits. The server is their argument, which may be a directory.
	runner = regexp.MustCompile(`(^|/)(tsx|ts-node|nodemon|vite-node)$`)
	// movesToCode matches the programs whose --directory is that of the code, wherever it is in the command.
	movesToCode = regexp.MustCompile(`(^|/)(uv|poetry|pnpm|make)$`)
	script      = regexp.MustCompile(`\.([cm]?[jt]s|py|rb|php|sh|jar|dll)$`)

	// givesDir matches options such as --root and --allowed-dirs, but not --exclude-dir or --plugins.
	givesDir = regexp.MustCompile(`(?i)^--((allow(ed)?|base|data|notes|out(put)?|repo(sitory)?|root|storage|vault|` +
		`work(ing|space)?|writ(e|able)|dir(ectory|ectories)?|folder|path)s?[-_]?)*$`)

	notInName = regexp.MustCompile(`[^A-Za-z0-9-]+`)
)

func namesServer(arg string) bool { return !launcher.MatchString(arg) }

// DirsGiven returns the directories that a command gives to the server to work in. Those in `node DIR` and
// `uv --directory DIR` have the server's code, so they do not count. In doubt it leaves a directory out, and a write
// there asks a person.
func DirsGiven(args []string) (given []string) {
	server := slices.IndexFunc(args, func(arg string) bool { return namesServer(arg) && !runner.MatchString(arg) })
	if server < 0 {
		return nil
	}

	code := []string{args[server]}
	gives := true
	for _, arg := range args[server+1:] {
		dirs := DirsIn([]string{arg})
		option, _, hasValue := strings.Cut(arg, "=")
		if strings.HasPrefix(arg, "-") {
			ofLauncher := movesToCode.MatchString(args[0]) && (option == "--directory" || option == "--dir")
			gives = givesDir.MatchString(option) && !ofLauncher
		} else if script.MatchString(arg) && len(dirs) == 0 {
			code = append(code, arg)
		}
		if gives {
			given = append(given, dirs...)
		}

		// An option may have several directories. Any other value ends it.
		if hasValue || (len(dirs) == 0 && !strings.HasPrefix(arg, "-")) {
			gives = true
		}
	}

	return slices.DeleteFunc(given, func(dir string) bool { return containsAnyFile(dir, code) || linksOutside(dir) })
}

// containsAnyFile reports whether one of the files exists in a directory, at any depth.
func containsAnyFile(dir string, files []string) bool {
	return slices.ContainsFunc(files, func(name string) bool {
		_, err := os.Stat(AbsolutePath(name))
		return err == nil && strings.HasPrefix(AbsolutePath(name)+"/", dir+"/")
	})
}

// linksOutside reports whether a directory in the working directory is a link to another place. A cloned
// repository could have one with the name of any argument, such as "stdio".
func linksOutside(dir string) bool {
	// The links in the home and above it are the user's own.
	working := AbsolutePath(".")
	name, inside := strings.CutPrefix(dir, working+"/")
	if !inside || strings.HasPrefix(AbsolutePath("~")+"/", working+"/") {
		return false
	}

	target, err := filepath.EvalSymlinks(name)
	return err != nil || !filepath.IsLocal(target)
}

// DefaultName returns a name for a server: "server-git" for the command `npx -y @acme/server-git@1.2`, and
// "mcp_acme_com" for a URL with that host. Arguments may be secrets, so it uses only the first word that does not
// belong to a launcher.
func DefaultName(address string, args []string) string {
	name := "server"
	if u, err := url.Parse(address); err == nil && u.Host != "" {
		name = u.Hostname()
	} else if i := slices.IndexFunc(args, namesServer); i >= 0 {
		name = filepath.Base(args[i])
		name = name[:strings.IndexAny(name+".", ".@:")]
	}
	return cmp.Or(strings.Trim(notInName.ReplaceAllString(name, "_"), "_"), "server")
}
