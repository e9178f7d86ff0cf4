// Starts the console, and loads it again if a part of it did not arrive: phones change networks at any time.

const RETRY_MS = 1500;

const again = () => setTimeout(() => location.reload(), RETRY_MS);

if (!document.querySelector('link[rel=stylesheet]').sheet) again();
else {
  import('./app.js').catch((error) => {
    // A browser's words for a file that is missing.
    if (/module|import|load/i.test(error.message)) again();
    else throw error;
  });
}
