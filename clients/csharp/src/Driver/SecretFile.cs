using System;
using System.Collections.Generic;
using System.Linq;
using System.Text;
using System.Text.RegularExpressions;
using Ticketing.Core;

namespace Ticketing.Driver
{
    /// <summary>Parses a secret file by the rules in spec/secret-files.txt. No message shows anything from
    /// the file.</summary>
    internal static class SecretFile
    {
        private const string Exact = ":exact";
        private const string ExactHint = ". To use a secret exactly as it is written, write `NAME:exact SECRET`";
        private const int AdvisedBytes = 16;
        private const string Invisible = @"[\x01-\x1f\x7f-\xa0\xad\u1680\u2000-\u200f\u2028-\u202f\u205f-\u206f\u3000\ufeff]";

        private static readonly Encoding Utf8 = new UTF8Encoding(false, throwOnInvalidBytes: true);

        /// <summary>Returns the first secret, if the server would accept the whole file.</summary>
        internal static byte[] First(string path, byte[] content)
        {
            try
            {
                var entries = Entries(content);
                var names = new HashSet<string>();
                var secrets = entries.Select(entry => Parse(entry.Line, entry.Text, entries.Count == 1, names)).ToArray();
                return Utf8.GetBytes(secrets.FirstOrDefault() ?? throw new FormatException("it contains no secret"));
            }
            catch (FormatException problem)
            {
                throw Failure.Invalid($"the secret file {path}: {problem.Message}");
            }
        }

        private static List<(int Line, string Text)> Entries(byte[] content)
        {
            var entries = new List<(int, string)>();
            var number = 0;
            foreach (var line in Regex.Split(Decode(content), "\r\n|\r|\n"))
            {
                number++;
                if (line.Contains('\0'))
                    throw Refusal(number, "a secret must not contain NUL; save the file as UTF-8");
                var text = line.TrimStart(' ', '\t');
                if (text.Trim('#') != "" && !(text[0] == '#' && (text.Contains(' ') || text.Contains('\t'))))
                    entries.Add((number, line.TrimStart(' ')));
            }
            return entries;
        }

        private static string Decode(byte[] content)
        {
            try
            {
                var text = Utf8.GetString(content);
                return text.StartsWith('\uFEFF') ? text[1..] : text;
            }
            catch (DecoderFallbackException)
            {
                throw new FormatException("it is not valid UTF-8; save the file as UTF-8");
            }
        }

        private static string Parse(int line, string entry, bool isAlone, HashSet<string> names)
        {
            var words = entry.Split(' ', 2);
            var isExact = words[0].EndsWith(Exact, StringComparison.Ordinal);
            var (name, secret) = isExact ? (words[0][..^Exact.Length], words.ElementAtOrDefault(1) ?? "") :
                                 words.Length == 2 ? (words[0], words[1]) : ("default", entry);
            var doubt = isExact ? null : Ambiguity(entry, secret, isAlone);
            if (doubt != null)
                throw Refusal(line, doubt + ExactHint);
            if (!Has(name, "^[A-Za-z0-9._-]{1,32}$"))
                throw Refusal(line, "the part before the space must be a name of 1 to 32 characters (A-Z a-z 0-9 . _ -)");
            var bytes = Utf8.GetByteCount(secret);
            if (bytes < 1 || bytes > ConstantsGen.SecretBytesMax)
                throw Refusal(line, $"a secret must have 1 to {ConstantsGen.SecretBytesMax} bytes");
            if (!isExact && name.Length >= AdvisedBytes && (bytes < AdvisedBytes || secret.Contains(' ')))
            {
                const string cause = "the first word could be a name or the secret; write `name secret`, without a note";
                throw Refusal(line, cause + ExactHint);
            }
            if (!names.Add(name))
                throw Refusal(line, "an earlier line has the same name (a secret without a name is called `default`)");
            return secret;
        }

        /// <summary>Returns the reason why an entry could mean two secrets, or null.</summary>
        private static string? Ambiguity(string entry, string secret, bool isAlone)
        {
            const string quoted = @"^([""'`]).*\1$";
            if (entry[0] == '#' && !isAlone)
                return "it could be a comment or a secret; for a comment, put a space after the #";
            if (entry.Contains('\t'))
                return "it contains a tab; put one space between the name and the secret";
            if (Has(entry, Invisible))
                return "it contains an invisible character, such as a no-break space; remove it";
            if (entry.EndsWith(' ') || secret.StartsWith(' '))
                return "there is an extra space before or after the secret; remove it";
            if (Has(entry, " #| // | ; "))
                return "it seems to end with a comment; put the comment on a line that starts with `# `";
            if (Has(entry, "^(export |[^ ]* = |[^=]*([Ss][Ee][Cc][Rr][Ee][Tt]|[Tt][Oo][Kk][Ee][Nn])=|TICKETING_[^ =]*=)"))
                return "it looks like the assignment of a variable; write only the secret";
            if (Has(entry, quoted) || Has(secret, quoted) || Has(secret, @"^[\u2018-\u201f]"))
                return "the secret is in quotes; remove them";
            return null;
        }

        private static bool Has(string text, string pattern) => Regex.IsMatch(text, pattern, RegexOptions.CultureInvariant);

        private static FormatException Refusal(int line, string cause) => new FormatException($"line {line}: {cause}");
    }
}
