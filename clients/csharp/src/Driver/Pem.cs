using System;
using System.Collections.Generic;
using System.Linq;
using System.Runtime.InteropServices;
using System.Security.Cryptography;
using System.Security.Cryptography.X509Certificates;
using System.Text;
using System.Text.RegularExpressions;
using Ticketing.Core;

namespace Ticketing.Driver
{
    /// <summary>Reads certificates and private keys from PEM files. .NET Standard has no API for
    /// this.</summary>
    internal static class Pem
    {
        /// <summary>Returns the file's certificates, of which there is at least one.</summary>
        internal static X509Certificate2[] Certificates(string what, SettingFile file)
        {
            try
            {
                var found = Blocks(what, file, "CERTIFICATE").Select(block => new X509Certificate2(block.Data)).ToArray();
                return found.Length > 0 ? found : throw Failure.Invalid($"{what} {file.Path} contains no PEM certificate");
            }
            catch (Exception problem) when (problem is CryptographicException || problem is FormatException)
            {
                throw Failure.Invalid($"{what} {file.Path} contains a damaged certificate", problem);
            }
        }

        /// <summary>Returns a copy of the certificate that has the RSA or ECDSA key from the file.</summary>
        internal static X509Certificate2 WithKey(X509Certificate2 certificate, SettingFile file)
        {
            const string what = "the client key file";
            try
            {
                var (label, data) = Blocks(what, file, "(?:RSA |EC )?PRIVATE KEY").FirstOrDefault();
                if (data == null)
                    throw Failure.Invalid($"{what} {file.Path} contains no unencrypted PEM private key");
                var joined = Join(certificate, data, isPkcs8: label == "PRIVATE KEY");
                if (!RuntimeInformation.IsOSPlatform(OSPlatform.Windows))
                    return joined;
                using (joined) // On Windows, TLS can't use a key that exists only in memory.
                    return new X509Certificate2(joined.Export(X509ContentType.Pkcs12));
            }
            catch (Exception problem) when (problem is CryptographicException || problem is FormatException ||
                                            problem is ArgumentException)
            {
                throw Failure.Invalid($"{what} {file.Path} is not the RSA or ECDSA key of the client certificate", problem);
            }
        }

        private static X509Certificate2 Join(X509Certificate2 certificate, byte[] key, bool isPkcs8)
        {
            using var curvePublic = certificate.GetECDsaPublicKey();
            if (curvePublic != null)
            {
                using var curve = ECDsa.Create();
                if (isPkcs8)
                    curve.ImportPkcs8PrivateKey(key, out _);
                else
                    curve.ImportECPrivateKey(key, out _);
                return certificate.CopyWithPrivateKey(curve);
            }
            using var rsa = RSA.Create();
            if (isPkcs8)
                rsa.ImportPkcs8PrivateKey(key, out _);
            else
                rsa.ImportRSAPrivateKey(key, out _);
            return certificate.CopyWithPrivateKey(rsa);
        }

        private static IEnumerable<(string Label, byte[] Data)> Blocks(string what, SettingFile file, string label)
        {
            var text = Encoding.UTF8.GetString(file.Read(what));
            if (text.Contains('\0'))
                throw Failure.Invalid($"{what} {file.Path} contains NUL; save the file as UTF-8 in PEM format");
            return Regex.Matches(text, $"-----BEGIN ({label})-----([^-]*)-----END")
                .Select(block => (block.Groups[1].Value, Convert.FromBase64String(block.Groups[2].Value)));
        }
    }
}
