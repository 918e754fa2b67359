package nem

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"time"

	"github.com/queengate/queengate/test/reliability/lab"
)

// moveStep is a step of a move, as the database in which it changes a state.
type moveStep struct{ name, side, table, state string }

var moveSteps = []moveStep{
	{"pause", "source", "fences", "paused"},
	{"freeze", "source", "fences", "frozen"},
	{"verify", "target", "fences", "ready"},
	{"switch", "control", "moves", "activating"},
	{"activate", "target", "fences", "active"},
	{"leave", "source", "fences", "clearing"},
}

// MoveVictims are what N26 can kill. The main cell's server also holds the control database.
var MoveVictims = []string{"mover", "brokers", "main-db", "second-db"}

// MoveActions returns the actions of N26 that kill the victim, one for each step.
func MoveActions(victim string) (actions []string) {
	for _, s := range moveSteps {
		actions = append(actions, victim+"@"+s.name)
	}
	return actions
}

// moveTime bounds a move in one direction, with its fault.
const moveTime = 2 * time.Minute

// move is N26: the cluster moves to the second cell, and the repair moves it back. The action "stale" cuts the last
// gateway off from the control database meanwhile. VICTIM@STEP kills something at that step, in both directions.
func (n *Nemesis) move(f *fault) {
	f.within = moveTime
	stale := n.lab.Gateways[len(n.lab.Gateways)-1]
	f.inject = func(ctx context.Context) (string, error) {
		if f.note.Action == "stale" {
			stale.Weather(weather("cut"))
		}
		return n.moveOnce(ctx, f.note.Action, true)
	}
	f.repair = func(ctx context.Context) error {
		defer stale.Weather(lab.Weather{})
		_, err := n.moveOnce(ctx, f.note.Action, false)
		return err
	}
}

func (n *Nemesis) moveOnce(ctx context.Context, action string, toSecond bool) (string, error) {
	progress := func() (bool, string) {
		arrived, latest, err := n.lab.StartMove(ctx, toSecond)
		if err != nil {
			return false, err.Error()
		}
		return arrived, latest
	}
	if victim, step, ok := strings.Cut(action, "@"); ok {
		trap, err := n.trapAt(ctx, step, toSecond)
		if err != nil {
			return "", err
		}
		defer trap.Release()
		if _, err := until(ctx, "reach the step "+step, func() (bool, string) {
			_, latest := progress()
			return trap.Sprung(ctx), latest
		}); err != nil {
			return "", err
		}
		if err := n.killDuringMove(ctx, victim, trap); err != nil {
			return "", err
		}
	}
	return until(ctx, "move the cluster", progress)
}

func (n *Nemesis) trapAt(ctx context.Context, step string, toSecond bool) (*lab.Trap, error) {
	for _, s := range moveSteps {
		if s.name != step {
			continue
		}
		if s.side != "control" && (s.side == "target") == toSecond {
			return n.lab.Second.Postgres.SetTrap(ctx, s.table, s.state)
		}
		return n.lab.Current().SetTrap(ctx, s.table, s.state)
	}
	return nil, fmt.Errorf("a move has no step %s", step)
}

// killDuringMove kills the victim, releases the trap and starts the victim again. A step whose caller has died may still commit.
func (n *Nemesis) killDuringMove(ctx context.Context, victim string, trap *lab.Trap) (err error) {
	var processes []interface {
		End(ctx context.Context, sig syscall.Signal) error
		Restart(ctx context.Context) error
	}
	switch victim {
	case "mover": // it may be any gateway
		for _, g := range n.lab.Gateways {
			processes = append(processes, g)
		}
	case "brokers":
		processes = append(processes, n.lab.Brokers[0], n.lab.Second)
	case "main-db", "second-db":
		pg := n.lab.Current()
		if victim == "second-db" {
			pg = n.lab.Second.Postgres
		}
		err := pg.Stop(ctx, syscall.SIGKILL)
		trap.Release()
		return errors.Join(err, pg.Start(ctx))
	default:
		return fmt.Errorf("a move has no victim %s", victim)
	}
	for _, p := range processes {
		err = errors.Join(err, p.End(ctx, syscall.SIGKILL))
	}
	trap.Release()
	for _, p := range processes {
		err = errors.Join(err, p.Restart(ctx))
	}
	return err
}
