package main

import (
	"errors"
	"fmt"
	"os"
)

const (
	// maxStolen is the share of the machine's CPU time that a run may lose to other virtual machines.
	maxStolen = 0.1
	// maxRepeats bounds the attempts on a host that stays busy. The last one is reported with its stolen time.
	maxRepeats = 2
)

// cpuTicks is the CPU time of all cores since boot.
type cpuTicks struct{ stolen, all float64 }

func readCPUTicks() (cpuTicks, error) {
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		return cpuTicks{}, err
	}
	var user, nice, system, idle, iowait, irq, softirq, steal float64
	if _, err := fmt.Sscanf(string(text), "cpu %f %f %f %f %f %f %f %f", &user, &nice, &system, &idle, &iowait, &irq, &softirq, &steal); err != nil {
		return cpuTicks{}, fmt.Errorf("parse /proc/stat: %w", err)
	}
	return cpuTicks{steal, user + nice + system + idle + iowait + irq + softirq + steal}, nil
}

// stolenSince is the share of the CPU time since an earlier reading that went to other virtual machines.
func (t cpuTicks) stolenSince(before cpuTicks) float64 {
	return (t.stolen - before.stolen) / max(1, t.all-before.all)
}

// repeatIfStolen records the CPU time that was stolen during run, and runs it again if that was too much.
func repeatIfStolen(read func() (cpuTicks, error), run func() (sample, error)) (sample, error) {
	for repeats := 0; ; repeats++ {
		before, err := read()
		if err != nil {
			return sample{}, err
		}
		s, runErr := run()
		after, err := read()
		if err := errors.Join(runErr, err); err != nil {
			return sample{}, err
		}
		s.stolen, s.repeats = after.stolenSince(before), repeats
		if s.stolen <= maxStolen || repeats == maxRepeats {
			return s, nil
		}
		fmt.Fprintf(os.Stderr, "repeating a run that lost %.0f%% of the CPU time\n", 100*s.stolen)
	}
}
