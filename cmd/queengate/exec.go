package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
)

const execUsage = `usage: queengate exec UNIT COMMAND [flags of the command]

Runs a queengate command as the user of a systemd unit, with its settings, secrets and state folder. UNIT is gateway@NAME or
broker@NAME and need not be running. For example: queengate exec gateway@1 check-config gateway`

var execUnit = regexp.MustCompile(`^(?:queengate-)?(gateway|broker)@([\w.-]+?)(?:\.service)?$`)

// inheritedProperties are the parts of a unit that decide which settings a process gets and which files it can use.
var inheritedProperties = []string{
	"Environment", "EnvironmentFile", "LoadCredential", "LoadCredentialEncrypted", "SetCredential", "SetCredentialEncrypted",
	"User", "Group", "SupplementaryGroups", "DynamicUser", "UMask", "WorkingDirectory",
	"StateDirectory", "StateDirectoryMode", "BindPaths", "BindReadOnlyPaths", "ReadWritePaths", "ProtectHome",
}

// exitStatus is the status of a child process that has reported its own failure.
type exitStatus int

func (e exitStatus) Error() string { return fmt.Sprintf("exit status %d", int(e)) }

// runExec runs this program in a transient copy of a systemd unit. Only systemd can load a unit's credentials, and only the
// unit's user should write to its state folder.
func runExec(ctx context.Context, in *invocation) error {
	if len(in.args) > 0 && slices.Contains([]string{"-h", "--help", "help"}, in.args[0]) {
		fmt.Fprintln(in.stderr, execUsage)
		return nil
	}
	if len(in.args) < 2 || !execUnit.MatchString(in.args[0]) {
		return usageError{errors.New(execUsage)}
	}
	match := execUnit.FindStringSubmatch(in.args[0])
	template, instance := "queengate-"+match[1], match[2]
	self, err := os.Executable()
	if err != nil {
		return err
	}
	var complaint bytes.Buffer
	cat := exec.CommandContext(ctx, "systemctl", "cat", template+"@"+instance+".service")
	cat.Stderr = &complaint
	unit, err := cat.Output()
	if err != nil {
		return fmt.Errorf("read unit %s@%s: %w: %s", template, instance, err, bytes.TrimSpace(complaint.Bytes()))
	}

	name := fmt.Sprintf("queengate-exec-%d.service", os.Getpid())
	// A unit without User= has a dynamic user named after its template. Any other user would take its state folder over.
	args := []string{"--quiet", "--pipe", "--wait", "--collect", "--unit=" + name, "--property=User=" + template}
	specifiers := strings.NewReplacer("%%", "%", "%i", instance, "%I", instance, "%d", "/run/credentials/"+name, "%S", "/var/lib", "%E", "/etc", "%t", "/run")
	for _, property := range serviceProperties(string(unit)) {
		args = append(args, "--property="+specifiers.Replace(property))
	}
	args = append(args, "--", self)
	for _, arg := range in.args[1:] {
		args = append(args, strings.ReplaceAll(arg, "$", "$$")) // systemd expands variables in command lines
	}
	cmd := exec.CommandContext(ctx, "systemd-run", args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, in.stdout, in.stderr
	// The command is a child of systemd, so killing systemd-run would leave it running.
	cmd.Cancel = func() error { return exec.Command("systemctl", "stop", name).Run() }
	err = cmd.Run()
	switch failed, ok := errors.AsType[*exec.ExitError](err); {
	case !ok:
		return err
	case failed.ExitCode() < 0 || failed.ExitCode() >= 200: // systemd's own codes
		return fmt.Errorf("systemd could not run the command (%w): see journalctl -u %s", err, name)
	default:
		return exitStatus(failed.ExitCode())
	}
}

// serviceProperties returns the inherited properties of a unit and its drop-ins as KEY=VALUE, in their order.
func serviceProperties(unit string) (properties []string) {
	var section, continued string
	for line := range strings.Lines(unit) {
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "#") || strings.HasPrefix(line, ";") {
			continue
		}
		line, more := strings.CutSuffix(continued+line, `\`)
		if continued = ""; more {
			continued = line + " "
			continue
		}
		if strings.HasPrefix(line, "[") {
			section = line
		}
		key, value, _ := strings.Cut(line, "=")
		if key = strings.TrimSpace(key); section == "[Service]" && slices.Contains(inheritedProperties, key) {
			properties = append(properties, key+"="+strings.TrimSpace(value))
		}
	}
	return properties
}
