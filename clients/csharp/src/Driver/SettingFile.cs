using System;
using System.Diagnostics;
using System.IO;
using System.Text.RegularExpressions;
using Ticketing.Core;

namespace Ticketing.Driver
{
    /// <summary>A file that a setting names. A pipe or terminal is read only once.</summary>
    internal sealed class SettingFile
    {
        private readonly int bytesMax;
        private byte[]? piped;

        internal SettingFile(string path, int bytesMax)
        {
            Path = System.IO.Path.GetFullPath(path); // The program may change its directory.
            this.bytesMax = bytesMax;
        }

        internal string Path { get; }

        /// <param name="what">What the file is for, as an error should call it.</param>
        internal byte[] Read(string what)
        {
            if (piped != null)
                return piped;
            try
            {
                using var file = File.OpenRead(Path);
                var content = ReadAll(file);
                if (!file.CanSeek)
                    piped = content;
                return content;
            }
            catch (Exception problem) when (problem is IOException || problem is UnauthorizedAccessException)
            {
                var isMissing = problem is FileNotFoundException || problem is DirectoryNotFoundException;
                var why = isMissing ? "it does not exist" + UnexpandedHint() :
                          Directory.Exists(Path) ? "it is a directory" : problem.Message;
                throw Failure.Invalid($"{what} {Path} can't be read: {why}", problem);
            }
        }

        private byte[] ReadAll(Stream file)
        {
            using var content = new MemoryStream();
            Span<byte> chunk = stackalloc byte[4096];
            for (int size; (size = file.Read(chunk)) > 0;)
            {
                if (content.Length + size > bytesMax)
                    throw new IOException($"it is larger than {bytesMax >> 20} MiB");
                content.Write(chunk[..size]);
            }
            return content.ToArray();
        }

        /// <summary>Returns advice for a missing file, if its path has <c>~</c> or <c>$HOME</c>.</summary>
        private string UnexpandedHint()
        {
            var found = Regex.Match(Path, @"[/\\](~|\$HOME|\$\{HOME\})([/\\].*|$)");
            var full = (Configuration.Variable("HOME") ?? "/home/USER") + found.Groups[2].Value;
            return found.Success ? $"; nothing expanded {found.Groups[1].Value}, so write the full path, such as {full}" : "";
        }
    }

    /// <summary>Reads settings from their files, at first and again for each connection.</summary>
    internal sealed class Rereader
    {
        private readonly string what;
        private readonly Action[] reads;
        private bool isFailing;

        /// <param name="what">What a warning calls the settings.</param>
        /// <param name="reads">Each replaces one setting, or throws <see cref="TicketingException"/> and leaves it.</param>
        internal Rereader(string what, params Action[] reads)
        {
            (this.what, this.reads) = (what, reads);
            foreach (var read in reads)
                read();
        }

        /// <summary>Keeps the settings whose files have become unusable, and warns once until all are usable
        /// again.</summary>
        internal void ReadAgain(Logger log)
        {
            lock (reads)
            {
                string? fault = null;
                foreach (var read in reads)
                {
                    try
                    {
                        read();
                    }
                    catch (TicketingException problem)
                    {
                        fault ??= problem.Message;
                    }
                }
                if (fault != null && !isFailing)
                    log.Post(TraceLevel.Warning, $"{fault}; the client keeps the {what} that it read last");
                isFailing = fault != null;
            }
        }
    }
}
