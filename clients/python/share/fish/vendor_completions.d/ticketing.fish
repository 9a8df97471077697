# Completes the command line of ticketing in fish.

function __ticketing_uses
    set -l words (commandline --tokenize --current-process --cut-at-cursor)
    not contains -- -- $words; and contains -- "$words[2]" $argv
end

function __ticketing_rest
    # What follows -- is the line of another command, which may have a completion of its own.
    set -l words (commandline --tokenize --current-process --cut-at-cursor)
    set -l at (contains --index -- -- $words); or return 1
    set -l word (commandline --current-token --cut-at-cursor)
    complete --do-complete (string join ' ' -- (string escape -- $words[(math $at + 1)..]) "$word")
end

complete -c ticketing -f
complete -c ticketing -n 'contains -- -- (commandline -opc)' -a '(__ticketing_rest)'
complete -c ticketing -n __fish_use_subcommand -a run -d 'Run a command while holding a key'
complete -c ticketing -n __fish_use_subcommand -a acquire -d 'Take a key'
complete -c ticketing -n __fish_use_subcommand -a extend -d 'Extend the lease of a ticket'
complete -c ticketing -n __fish_use_subcommand -a release -d 'Release a ticket'
complete -c ticketing -n __fish_use_subcommand -a inspect -d 'Show who holds a key'
complete -c ticketing -n __fish_use_subcommand -a ping -d 'Check that a server responds'
complete -c ticketing -n __fish_use_subcommand -a check -d 'Try every address of every endpoint'
complete -c ticketing -n __fish_use_subcommand -a bench -d 'Measure how fast a server is'
complete -c ticketing -n __fish_use_subcommand -l version -d 'Show the version'
complete -c ticketing -n 'not contains -- -- (commandline -opc)' -l help -d 'Show help'
complete -c ticketing -n '__ticketing_uses run acquire' -x -l limit -d 'At most this many holders'
complete -c ticketing -n '__ticketing_uses run acquire' -s s -l shared -d 'Share the key with other readers'
complete -c ticketing -n '__ticketing_uses run acquire' -s x -l exclusive -d 'Do not share the key'
complete -c ticketing -n '__ticketing_uses run acquire' -s q -l quiet -d 'Do not say who has the key'
complete -c ticketing -n '__ticketing_uses run acquire' -x -s w -l wait -d 'How long to wait for the key'
complete -c ticketing -n '__ticketing_uses run acquire' -s n -l no-wait -d 'Give up if the key is not free'
complete -c ticketing -n '__ticketing_uses run acquire' -x -s E -l conflict-exit-code -d 'If not obtained'
complete -c ticketing -n '__ticketing_uses run acquire extend' -x -l lease -d 'Time until others get the key'
complete -c ticketing -n '__ticketing_uses run' -x -s c -l command -d 'Run this line with the shell'
complete -c ticketing -n '__ticketing_uses run' -s o -l close -d 'Do not wait for background processes'
complete -c ticketing -n '__ticketing_uses run' -x -l at-least -d 'Keep the key for at least this long'
complete -c ticketing -n '__ticketing_uses run' -x -l at-most -d 'End the command after this long'
complete -c ticketing -n '__ticketing_uses run' -x -l kill-after -d 'Time between SIGTERM and SIGKILL'
complete -c ticketing -n '__ticketing_uses bench' -x -l callers -d 'How many callers acquire keys at once'
complete -c ticketing -n '__ticketing_uses bench' -x -l keys -d 'How many keys the callers share'
complete -c ticketing -n '__ticketing_uses bench' -x -l duration -d 'How long to measure'
complete -c ticketing -n '__ticketing_uses check bench' -x -l prefix -d 'Begin the keys with this'
complete -c ticketing -n '__ticketing_uses acquire inspect ping check bench' -l json -d 'Print JSON'
