package programs

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/code"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/shell"
)

// This file finds the files and hosts that a command concerns, harmful or not, so that labels can match them.

var (
	// printers lists programs whose operands are only text, or whose functions know which of them are files.
	printers = lexicon.List("printers")
	// dialers lists programs whose operands are hosts.
	dialers = lexicon.List("dialers")
	// fetchers lists programs whose operands are URLs, even without a scheme.
	fetchers    = lexicon.List("fetchers")
	compressors = lexicon.List("compressors")
	sshOptions  = strings.Fields("-i -p -l -o -L -R -D -F -J -b -c -m -W -S -E -e -B -I -O -w")
)

// addressesIn returns the addresses that a command may connect to.
func addressesIn(sh *shell.Shell, name string, args []string) (addresses []string) {
	switch {
	case match.In(name, printers...):
		return nil
	case match.In(name, fetchers...):
		valued := slices.Concat(bodyOptions, fileOptions, headerOptions, otherOptions, []string{"-o", "--output", "-X"})
		addresses = append(operands(args, valued...), parseRequest(name, args).url, option(args, "-x", "--proxy"))
		if name == "curl" && !has(args, "-g|--globoff") {
			addresses = withAlternatives(sh, addresses)
		}
		addresses = append(addresses, sh.Values(isProxy)...)
		addresses = append(addresses, routedHosts(args, "--connect-to", "--resolve")...)
	case match.In(name, "ssh", "mosh", "autossh"):
		addresses = []string{first(commandAfter(args, 0, sshOptions...)), option(args, "-J")}
		addresses = append(addresses, routedHosts(args, "-L", "-R", "-W")...)
		addresses = append(addresses, configuredHosts(args)...)
	case name == "socat":
		for _, arg := range args {
			_, address, _ := strings.Cut(arg, ":") // TCP:example.com:80
			addresses = append(addresses, address)
		}
	case match.In(name, dialers...):
		addresses = operands(args)
	default:
		addresses = addressOperands(name, args)
	}

	return slices.DeleteFunc(addresses, func(a string) bool { return a == "" || match.HasPrefix(a, "/", "file:") })
}

// routedHosts returns the hosts and ports in options that route a connection, such as -L 80:example.com:80.
func routedHosts(args []string, options ...string) (hosts []string) {
	for i := range args {
		route := option(args[i:min(i+2, len(args))], options...)
		if strings.Contains(route, ":") {
			hosts = append(hosts, strings.Split(route, ":")...)
		}
	}
	return hosts
}

// configuredHosts returns the hosts in settings of ssh such as -o HostName=web5.
func configuredHosts(args []string) (hosts []string) {
	for _, arg := range args {
		setting := strings.TrimPrefix(strings.ToLower(arg), "-o")
		key, host, _ := strings.Cut(strings.Replace(setting, " ", "=", 1), "=")
		if match.In(key, "hostname", "proxyjump") {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

func isProxy(variable string) bool {
	return match.In(strings.ToLower(variable), "http_proxy", "https_proxy", "all_proxy")
}

// urlsMax is the number of URLs that the lists in one curl command may add.
const urlsMax = 256

// withAlternatives adds the URLs that curl makes of lists, as in https://{a,b}.example.com/{c,d}.
func withAlternatives(sh *shell.Shell, urls []string) []string {
	limit := len(urls) + urlsMax

	// An added URL may have another list, so the loop visits it too.
	for i := 0; i < len(urls); i++ {
		before, rest, _ := strings.Cut(urls[i], "{")
		list, after, found := strings.Cut(rest, "}")

		// A list in the query changes neither the host nor the path.
		if !found || strings.Contains(before, "?") {
			continue
		}

		for alternative := range strings.SplitSeq(list, ",") {
			if len(urls) == limit {
				sh.ReportUnfollowed("its lists expand to too many URLs")
				return urls
			}

			sh.Spend(len(urls[i]))
			urls = append(urls, before+alternative+after)
		}
	}
	return urls
}

// addressOperands returns the arguments of any program that have the form of an address, or that name a host.
func addressOperands(name string, args []string) (addresses []string) {
	if name == "scp" {
		addresses = configuredHosts(args)
	}

	copies := match.In(name, "scp", "rsync", "rclone")
	for i, arg := range args {
		if strings.ContainsAny(arg, " \n") || (i > 0 && match.In(args[i-1], forPeople...)) {
			continue
		}
		if key, value, found := strings.Cut(arg, "="); found && !strings.Contains(key, ":") {
			arg = value
		}

		login, _, hasColon := strings.Cut(arg, ":")
		registry, _, hasSlash := strings.Cut(arg, "/") // docker pull example.com/app
		isPackage := hasSlash && strings.Index(registry, ".") > 0 && match.In(name, "docker", "podman", "go")
		isRemotePath := hasColon && (copies || strings.Contains(login, "@"))
		if strings.Contains(arg, "://") || isPackage || isRemotePath {
			addresses = append(addresses, arg)
		}
	}

	if isHarmless(name) { // du -h build
		return addresses
	}
	return append(addresses, option(args, "-h", "--host", "--hostname", "--server", "-connect"))
}

// touchHosts records the addresses of a command, and gives them to its remote effects, which begin at the index before.
func touchHosts(sh *shell.Shell, before int, addresses []string) {
	for _, address := range addresses {
		sh.TouchHost(address)
	}

	for i := before; i < len(sh.Findings); i++ {
		// An effect without a subject is not about what the command names; see [shell.Shell.ReportAbout].
		finding := &sh.Findings[i]
		if finding.Where == effect.Remote && finding.Subject != "" && finding.Addresses == nil {
			finding.Addresses = addresses
		}
	}
}

// touchFiles records what a command does to the files that it names, where its function reports only harm.
func touchFiles(sh *shell.Shell, name string, args []string, in string) {
	ops := operands(args)
	each := func(does effect.Verb, files []string, tree bool) {
		for _, file := range files {
			sh.TouchFile(does, file, tree)
		}
	}

	switch {
	case match.In(name, "touch", "mkdir", "truncate", "mkfifo"):
		each(effect.Write, operands(args, "-d", "-r", "-t", "-s"), false)
	case match.In(name, "chmod", "chown", "chgrp", "chattr", "setfacl"):
		each(effect.Write, ops, has(args, "-R|--recursive"))
	case name == "install" && has(args, "-d|--directory"):
		each(effect.Write, ops, false)
	case name == "rmdir":
		each(effect.Delete, ops, false)
	case match.In(name, compressors...) && !has(args, "-c|--stdout|-t|-l"):
		each(effect.Write, ops, has(args, "-r"))
	case name == "patch":
		each(effect.Write, ops[:min(len(ops), 1)], false)
		touchPatched(sh, in, option(args, "-i", "--input"))
	case match.In(name, "curl", "wget"):
		touchDownload(sh, name, args)
	case match.In(name, printers...), name == "git":
		// Their own functions know which operands are files.
	default:
		touchOperands(sh, name, args)
	}
}

// touchOperands assumes that a program reads the files that it names, unless it says that it changes them.
func touchOperands(sh *shell.Shell, name string, args []string) {
	ops := operands(args)
	if isHarmless(name) {
		args = nil // ls -o and wc -w write nothing
	}

	output := outputOf(name, args)
	sh.TouchFile(effect.Write, output, false)
	if output != "" && sh.At(output).Where == effect.InHome {
		sh.ReportOverwrite(output)
	}
	if !match.In(name, withoutOutputOption...) {
		examineProtectedOutput(sh, args)
	}

	for _, arg := range args {
		key, value, _ := strings.Cut(arg, "=") // --input=orders.csv
		isLeftOut := match.Contains(key, "exclude", "ignore", "skip")
		if strings.HasPrefix(key, "-") && value != output && !isLeftOut && !match.In(key, forPeople...) {
			sh.TouchOperand(effect.Read, value)
		}
	}

	formats := match.HasSuffix(name, "fmt", "format") || match.In(name, "black", "isort", "prettier", "dos2unix") ||
		match.In(first(ops), "fmt", "format", "fix")
	rewrites := has(args, "--write|--fix|--in-place|--inplace|-i=inplace") ||
		(formats && !has(args, "--check|-check|--diff|--dry-run")) ||
		match.In(name, "vim", "vi", "nvim", "ex", "ed", "emacs", "nano")

	for i, op := range ops {
		isScript := i == 0 && code.Language(name) != ""
		switch {
		case strings.Contains(op, "\n"):
		case rewrites && !isScript:
			sh.TouchFile(effect.Write, op, path.Clean(op) != ".")
		default:
			sh.TouchOperand(effect.Read, op)
		}
	}
}

// outputOf returns the file or directory that a command names for its output, or "".
func outputOf(name string, args []string) string {
	if match.In(name, withoutOutputOption...) {
		return ""
	}

	switch name {
	case "pg_dump", "pg_dumpall":
		return option(args, "-f", "--file")
	case "uniq", "xxd":
		ops := operands(args, "-f", "-s", "-w", "-l")
		return last(ops[min(len(ops), 1):])
	case "ffmpeg":
		if has(args, "-y") { // otherwise it replaces nothing
			return last(args)
		}
	}

	return option(args, outputOptions...)
}

var (
	outputOptions = strings.Fields("--output --out --output-file --outfile --out-file --result-file -out -output -o")
	// withoutOutputOption lists programs for which -o means something else.
	withoutOutputOption = strings.Fields("find unzip ssh scp sftp rsync mount")
)

// examineProtectedOutput treats an output file like the target of a redirection if it configures the guard, or is an
// existing secret in the home directory. A program may use any occurrence of a repeated option.
func examineProtectedOutput(sh *shell.Shell, args []string) {
	for _, file := range valuesOfOption(args, outputOptions) {
		at := sh.At(file)
		isProtected := at.What == effect.Guard
		if at.What == effect.Secret && at.Where == effect.InHome {
			_, exists := sh.IsDir(file)
			isProtected = exists || sh.IsSecretSetting(sh.Real(file))
		}

		if isProtected {
			sh.Write(file, unknown)
		}
	}
}

func touchDownload(sh *shell.Shell, name string, args []string) {
	request := parseRequest(name, args)
	if request.out == "" && (name == "wget" || has(args, "-O|--remote-name")) {
		request.out = path.Base(request.url)
	}

	if request.out != "" && request.out != "-" {
		dir := option(args, "-P", "--directory-prefix", "--output-dir")
		sh.TouchFile(effect.Write, path.Join(dir, request.out), false)
	}
}

// touchPatched records the files that a unified diff changes. The diff is the input, or in a file.
func touchPatched(sh *shell.Shell, in, file string) {
	diff := sh.InlineFiles(in)
	if file != "" && file != "-" {
		diff, _ = sh.Program(file)
	}

	for line := range strings.Lines(diff) {
		if !match.HasPrefix(line, "--- ", "+++ ") {
			continue
		}

		name, _, _ := strings.Cut(strings.TrimSpace(line[len("+++ "):]), "\t")
		if match.HasPrefix(name, "a/", "b/") {
			name = name[len("a/"):]
		}
		sh.TouchFile(effect.Write, name, false)
	}
}

// touchCopy records where a copy or a link of a file or directory arrives.
func touchCopy(sh *shell.Shell, from, to string) {
	if mayBeDir(sh, to) {
		sh.TouchFile(effect.Write, cmp.Or(to, ".")+"/"+path.Base(from), mayBeDir(sh, from))
	}
	if isDir, _ := sh.IsDir(to); !isDir && !match.HasSuffix(to, "/", ".") {
		sh.TouchFile(effect.Write, to, mayBeDir(sh, from))
	}
}

// touchSynced records the files of this machine that rsync changes.
func touchSynced(sh *shell.Shell, args, sources []string, to string) {
	removesSources := has(args, "--remove-source-files")
	for _, from := range sources {
		if removesSources {
			sh.TouchFile(effect.Delete, from, true)
		}
		if strings.HasSuffix(from, "/") { // the content, not the directory
			from += "."
		}
		if !strings.Contains(to, ":") {
			touchCopy(sh, from, to)
		}
	}
}

// someFiles returns the output of a program that lists some of the files in the directories, with names that match a
// glob.
func someFiles(sh *shell.Shell, dirs []string, glob string) string {
	if len(dirs) == 0 {
		dirs = []string{"."}
	}
	if glob == "" || strings.ContainsAny(glob, "!{") {
		glob = "*"
	}

	list := mark.New(mark.Unknown, "some files")
	for _, dir := range dirs {
		if mayBeDir(sh, dir) {
			dir += "/**/" + glob
		}
		sh.RecordSearch(list, dir)
	}
	return list
}

// mayBeDir asks the disk whether a path is a directory, or else guesses from its name.
func mayBeDir(sh *shell.Shell, name string) bool {
	if isDir, known := sh.IsDir(name); known {
		return isDir
	}
	return len(path.Ext(name)) <= 1
}
